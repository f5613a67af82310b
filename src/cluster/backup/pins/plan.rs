//! The preview of restored pins. It checks and places each line as the restore does, and commits nothing.

use super::{FailedPin, PinRestore, PinRules, PinsReport};
use crate::backup::placement::no_room;
use crate::backup::BackupService;
use futures::stream::BoxStream;
use futures::TryStreamExt as _;
use pinfold_base::runtime::boxed;
use pinfold_base::Result;
use pinfold_peer::principal::Principal;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

/// Most refusals that come with their reasons.
const MAX_REASONS: usize = 100;

/// A line of `POST /restore/plan`.
#[derive(Serialize, Deserialize)]
pub struct PlannedLine {
    pub pin: Value,
    /// The bytes that would be sent with it; `None` if the backup has no content.
    pub size: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct PinsPlan {
    #[serde(flatten)]
    pub report: PinsReport,
    /// The positions of all refused lines, in ascending order.
    pub refused: Vec<usize>,
}

impl BackupService {
    #[boxed]
    pub async fn plan_pins(
        self: &Arc<Self>,
        by: Principal,
        mut lines: BoxStream<'static, Result<PlannedLine>>,
        rules: PinRules,
    ) -> Result<PinsPlan> {
        let (mut restoring, mut refused, mut index) =
            (PinRestore::begin(self, by, rules).await?, Vec::new(), 0);
        while let Some(line) = lines.try_next().await? {
            if let Err(error) = restoring.plan(index, line).await {
                refused.push(index);
                restoring
                    .report
                    .failed
                    .extend((refused.len() <= MAX_REASONS).then_some(FailedPin { index, error }));
            }
            index += 1;
            smol::future::yield_now().await;
        }
        Ok(PinsPlan { report: restoring.report, refused })
    }
}

impl PinRestore {
    #[boxed]
    async fn plan(&mut self, index: usize, PlannedLine { pin, size }: PlannedLine) -> Result<()> {
        let mut line = self.read_line(index, &pin.to_string().into())?;
        let needs_place = line.is_new() || size.is_some() && !self.is_held_by_full_boards(&line).await?;
        if needs_place && !self.place(&mut line, size.unwrap_or(0)).await?.has_room {
            return Err(no_room());
        }
        let is_short =
            if needs_place { line.is_short } else { self.placement.lacks_boards(line.min_copies()) };
        self.report.short += u64::from(is_short);
        Ok(())
    }
}
