//! When a cluster gets its tree, the named pins become its first entries, and their older versions go to Removed.
//!
//! A pin stays only a pin if it expires, is direct, is not UnixFS, is a huge folder, has no copy, or has a name that no file can
//! have. Requests of the pinning service stay requests. Each entry takes over its pin in the same commit, so none is made twice.

use super::access::derived_id;
use super::{Files, Outline};
use crate::error::{Kind, Result};
use crate::input::path::Name;
use crate::state::tree::{Batch, Lookup as _, Note, Op, Origin, StoredCid, REMOVED, ROOT};
use crate::state::{holder, Command, Pin, PinMode, PinRequest, PinType, Pins, RequestId};
use cid::Cid;
use std::collections::HashSet;

/// How often a page of pins starts over because content cannot be read: boards that were just restarted need a moment.
const ATTEMPTS: u32 = 3;
/// Nobody asked for this conversion, so it must fit into the memory of a small board.
const MOST_ENTRIES: usize = 100_000;

impl Files {
    pub(super) async fn upgrade(&self, failures: &mut u32) -> Result<()> {
        while let Some(cursor) = self.tree.note(Note::Upgrade)? {
            // A board that is away may have the only copy.
            let consensus = self.cluster.consensus();
            if !consensus.members().iter().all(|member| member.witness || consensus.answers(member)) {
                return Ok(());
            }
            let after = Cid::try_from(cursor.as_slice()).ok();
            let pins = Pins::new(self.tree.0.clone()).page(after.as_ref(), Command::MAX_BATCH)?;
            *failures += 1;
            let mut batch = self.convert(&pins, *failures > ATTEMPTS).await?;
            let to = pins.get(Command::MAX_BATCH - 1).map(|last| last.cid.to_bytes());
            let is_done = to.is_none();
            batch.push([Op::Note { note: Note::Upgrade, from: Some(cursor), to }]);
            self.commit(batch.take()).await?;
            *failures = 0;
            if is_done {
                log::info!(target: "cluster", "the named pins are now in the file tree");
            }
        }
        Ok(())
    }

    async fn convert(&self, pins: &[Pin], is_last_attempt: bool) -> Result<Batch> {
        let (mut batch, mut taken) = (Batch::default(), HashSet::new());
        for (pin, stand) in pins.iter().zip(self.stands(pins).await) {
            for request in self.labels(pin)?.into_iter().filter(|_| stand.copies > 0) {
                let Ok(name) = Name::new(&request.name) else { continue };
                match Box::pin(self.outline_of_dag(pin.cid, request.created.unix_nanos(), MOST_ENTRIES)).await
                {
                    Ok(outline) => self.enter(&mut batch, &mut taken, outline, (pin, &request, name)).await?,
                    Err(error)
                        if is_last_attempt
                            || error.kind().is_deterministic()
                            || error.kind() == Kind::Corrupt =>
                    {
                        log::info!(target: "cluster", "{:?} stays a pin: {error}", request.name);
                    }
                    Err(error) => return self.commit(batch.take()).await.and(Err(error)),
                }
            }
        }
        Ok(batch)
    }

    /// The names under which a pin becomes an entry.
    fn labels(&self, pin: &Pin) -> Result<Vec<PinRequest>> {
        if pin.mode == PinMode::Direct || pin.kind != PinType::Data {
            return Ok(Vec::new());
        }
        let is_open = !pin.only_requested && pin.expire_at.is_zero();
        let mut labels = Vec::from_iter(is_open.then(|| PinRequest::own(pin)));
        for request in &pin.requests {
            if request.is_replaced()
                || holder(&*self.tree.0, &request.name)? == Some(RequestId { cid: pin.cid, id: request.id })
            {
                labels.push(request.clone());
            }
        }
        Ok(labels)
    }

    async fn enter(
        &self,
        batch: &mut Batch,
        taken: &mut HashSet<Vec<u8>>,
        mut outline: Outline,
        (pin, request, name): (&Pin, &PinRequest, Name),
    ) -> Result<()> {
        let top = &mut outline.top;
        top.name.clone_from(&name.text);
        top.copies = Some(pin.factors()).filter(|own| *own != self.default_copies() && own.check().is_ok());
        if request.id != 0 {
            top.line = derived_id("line", &name.text);
        }
        let (folder, name) = if request.is_replaced() {
            let at = request.replaced.unix_nanos();
            top.origin = Some(Box::new(Origin {
                folder: ROOT,
                path: name.text.clone(),
                access: None,
                at,
                replaced: true,
            }));
            (REMOVED, name)
        } else {
            let is_free = |name: &Name| {
                Ok(self.tree.child(ROOT, &name.key)?.is_none() && taken.insert(name.key.clone()))
            };
            (ROOT, name.or_numbered(top.is_folder(), is_free)?)
        };
        let mut entry = outline.kept_top();
        let placed = if entry.is_folder() {
            self.stage(batch, outline).await?;
            Op::moving(&entry, folder, name)
        } else {
            entry.name = name.text;
            Op::Put { folder, key: name.key, entry, rebuilds: false }
        };
        self.push(batch, vec![placed, Op::TakeOver(StoredCid(pin.cid), request.id)]).await
    }
}
