//! Dry run of an import: streams the pins that it would write, then the summary.

use super::{ImportSummary, Importer, ResolvedBatches};
use crate::FileService;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::pins::ListEntry;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::PinJson;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::principal::Principal;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One item of the answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PlannedPin {
    /// A pin that would be added or changed.
    Pin(Box<PinJson>),
    /// The last item. A CID that appears twice in the list may count twice.
    Sum(ImportSummary),
}

impl FileService {
    /// The same as [`FileService::import`], but nothing is committed.
    pub async fn preview<S>(
        self: &Arc<Self>,
        by: Principal,
        lines: S,
        options: PinOptions,
    ) -> Result<BoxStream<'static, Result<PlannedPin>>>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin + Send + 'static,
    {
        by.check_admin("pin")?;
        self.check_list_options(&options)?;
        self.local.catch_up().await?;
        let service = self.clone();
        let importer = Arc::new(Importer { files: self.view(by), options, restore: None });
        let begin = Some((ResolvedBatches::new(lines, &importer.files, false), ImportSummary::default()));
        let planned = stream::try_unfold(begin, move |state| {
            let service = service.clone();
            let importer = importer.clone();
            async move {
                let Some((mut batches, mut sum)) = state else { return Ok(None) };
                let Some(batch) = batches.next().await? else {
                    return Ok(Some((vec![PlannedPin::Sum(sum)], None)));
                };
                let batch = Arc::new(batch);
                let mut checked = service.check_lines(batch, importer).await?;
                let mut pins = checked.ready;
                pins.extend(checked.shrinking.into_iter().map(|shrinking| shrinking.ready));
                pins.shared_sort_by_key(|ready| ready.line);
                pins.iter().for_each(|ready| checked.summary.count(ready));
                checked.summary.changed += checked.repins.len() as u64;
                sum.add(checked.summary);
                let pins = pins.iter().map(|ready| PlannedPin::Pin(Box::new(ready.pin.to_json())));
                Ok::<_, Error>(Some((pins.collect(), Some((batches, sum)))))
            }
        });
        Ok(planned.map_ok(|items| stream::iter(items.into_iter().map(Ok::<_, Error>))).try_flatten().boxed())
    }
}
