//! The marks that a restore or an import can give to pins only when it knows which entries are back.

use super::{mark_id, TreeMerge};
use crate::Files;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_base::Result;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{publicity, NodePath, RestoreLookup as _, StoredCid};
use pinfold_state::{Pin, PinReader};

/// How many marks are committed concurrently.
const CONCURRENCY: usize = 32;

impl Files {
    /// Gives saved public marks to the files of these pins, as far as a common folder has them whole.
    #[boxed]
    pub async fn mark_restored(&self, pins: Vec<Cid>) -> Result<()> {
        self.principal.check_admin("publish")?;
        let files = self.clone();
        let marked = runtime::unblock(move || files.those_to_mark(pins)).await?;
        let count = marked.len() as u64;
        if count == 0 {
            return Ok(());
        }
        self.mark_all(marked.clone(), true).await?;
        self.audit(&format!("marked {} as public", counted(count, "restored pin"))).await;
        self.settle_sharing(marked.iter().map(mark_id)).await
    }

    /// Blocks.
    fn those_to_mark(&self, pins: Vec<Cid>) -> Result<Vec<Cid>> {
        let (tree, mirroring, mut marked) = (&self.tree, self.tree.mirroring()?, Vec::new());
        // A plain pin would get the mark, and keep it when the files have gone.
        let is_unmarked = |pin: Pin| pin.only_requested && pin.mark().is_none();
        for cid in pins {
            let is_common = |path: NodePath| publicity::is_whole_and_common(&path, &cid, tree, &mirroring);
            if self.service.local.find(&cid)?.is_some_and(is_unmarked) && tree.any_user(&cid, is_common)? {
                marked.push(cid);
            }
        }
        Ok(marked)
    }

    /// The plain pins and requests that only unfinished restores withhold.
    pub(super) async fn hidden_pins(&self) -> Result<Vec<Cid>> {
        if !self.tree.hides_restored()? {
            return Ok(Vec::new());
        }
        let files = self.clone();
        runtime::unblock(move || {
            let mut hidden = Vec::new();
            for pin in &PinReader::new(files.tree.0.clone()) {
                let pin = pin?;
                hidden.extend(publicity::depends_on_hiding(&pin, &files.tree)?.then_some(pin.cid));
            }
            Ok(hidden)
        })
        .await
    }

    /// Gives a private mark to such pins, whose files will not come back.
    #[boxed]
    pub(super) async fn withhold(&self, pins: Vec<Cid>) -> Result<()> {
        if !pins.is_empty() {
            let count = counted(pins.len() as u64, "pin");
            self.audit(&format!("marked {count} as private, for files that a restore has not brought back"))
                .await;
        }
        self.mark_all(pins, false).await
    }

    async fn mark_all(&self, pins: Vec<Cid>, public: bool) -> Result<()> {
        let marking =
            |cid| self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), public));
        stream::iter(pins).map(Ok).try_for_each_concurrent(CONCURRENCY, marking).await
    }
}

impl TreeMerge {
    /// Gives a private mark to the plain pins and requests of private files that have not come back, and so cannot withhold
    /// them. A damaged list hides common files too, and its import stays unfinished.
    #[boxed]
    pub(super) async fn withhold_failed_pins(&self) -> Result<()> {
        if self.rules.dry_run || self.is_damaged {
            return Ok(());
        }
        let mut exposed = Vec::new();
        for cid in &self.queue.failed_pins {
            let Some(pin) = self.files.service.local.find(cid)? else { continue };
            exposed.extend(publicity::depends_on_hiding(&pin, &self.files.tree)?.then_some(*cid));
        }
        self.files.withhold(exposed).await
    }
}
