//! The table of resumable uploads. An idle upload expires, and its blocks become garbage like those of an
//! aborted `POST /add`.

use super::answer::BufferedResponse;
use super::incoming::Upload;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use pinfold_base::budget::Consumer;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::AddedOutput;
use smol::lock::{Semaphore, SemaphoreGuardArc};
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Most imports at once that wait for pieces. Each holds back a batch of blocks.
const MAX_OPEN: usize = 8;
/// An upload that has been silent for this long may be evicted when all slots are taken.
const STALL_THRESHOLD: Duration = Duration::from_secs(60);
/// Most answers that are kept; the oldest goes first.
const MAX_ANSWERS: usize = 16;

/// A peer's uploads, shared by all its listeners.
#[derive(Clone)]
pub(crate) struct Uploads(Arc<UploadTable>);

struct UploadTable {
    slots: Mutex<HashMap<String, UploadSlot>>,
    open: Arc<Semaphore>,
    /// As many slots again, for senders who have none.
    spare: Arc<Semaphore>,
    idle_timeout: Duration,
}

pub(super) struct OpenSlot {
    sender: Consumer,
    _permit: SemaphoreGuardArc,
}

struct UploadSlot {
    upload: Arc<Upload>,
    /// Held until the import ends.
    open: Option<OpenSlot>,
    /// Collects the import's result, and expires the upload.
    task: smol::Task<()>,
}

impl Uploads {
    /// `idle_timeout` is how long an upload waits for its next piece, and a result for being fetched.
    pub(crate) fn new(idle_timeout: Duration) -> Uploads {
        Uploads(Arc::new(UploadTable {
            slots: Mutex::default(),
            spare: Arc::new(Semaphore::new(MAX_OPEN)),
            open: Arc::new(Semaphore::new(MAX_OPEN)),
            idle_timeout,
        }))
    }

    /// Acquires a slot, evicting a stalled upload if necessary; `None` if all are active.
    pub(super) fn slot(&self, sender: Consumer) -> Option<OpenSlot> {
        let has_any = || {
            self.0
                .slots
                .lock()
                .values()
                .any(|slot| slot.open.as_ref().is_some_and(|open| open.sender == sender))
        };
        let permit = self.common_slot().or_else(|| self.0.spare.try_acquire_arc().filter(|_| !has_any()))?;
        Some(OpenSlot { sender, _permit: permit })
    }

    fn common_slot(&self) -> Option<SemaphoreGuardArc> {
        self.0.open.try_acquire_arc().or_else(|| {
            let stalled =
                self.0.forget_oldest(|slot| slot.open.is_some() && slot.upload.is_silent(STALL_THRESHOLD));
            drop(stalled?);
            self.0.open.try_acquire_arc()
        })
    }

    /// Registers an upload and returns its id.
    pub(super) fn begin(
        &self,
        open: OpenSlot,
        upload: Upload,
        added: BoxStream<'static, Result<AddedOutput>>,
    ) -> Result<String> {
        let mut random = [0; 16];
        // The id must be unguessable: anyone who knows it may continue the upload.
        getrandom::fill(&mut random).map_err(|e| Error::io(format!("cannot get random numbers: {e}")))?;
        let (id, upload) = (data_encoding::HEXLOWER.encode(&random), Arc::new(upload));
        // Spawned under the lock, so that the slot exists before the task looks for it.
        let mut slots = self.0.slots.lock();
        let task = runtime::spawn(supervise(
            Arc::downgrade(&self.0),
            id.clone(),
            upload.clone(),
            added,
            self.0.idle_timeout,
        ));
        slots.insert(id.clone(), UploadSlot { upload, open: Some(open), task });
        Ok(id)
    }

    /// Looks up an upload and resets its idle timer.
    pub(super) fn find(&self, id: &str) -> Result<Arc<Upload>> {
        let found = self.0.slots.lock().get(id).map(|slot| slot.upload.clone());
        let upload = found.ok_or_else(unknown)?;
        upload.heard();
        Ok(upload)
    }

    /// Ends an upload. What is not pinned yet is garbage.
    pub(super) fn end(&self, id: &str) -> Result<()> {
        let slot = self.0.slots.lock().remove(id).ok_or_else(unknown)?;
        slot.upload.interrupt();
        slot.upload.close(BufferedResponse::failed(unknown()));
        Ok(())
    }
}

fn unknown() -> Error {
    Error::not_found("no such upload; it expired, or this peer was restarted: start the upload again")
}

impl UploadTable {
    /// Takes out the upload among `which` that has been silent longest.
    fn forget_oldest(&self, which: impl Fn(&UploadSlot) -> bool) -> Option<UploadSlot> {
        let mut slots = self.slots.lock();
        let heard = |(id, slot): (&String, &UploadSlot)| (*slot.upload.heard.lock(), id.clone());
        let (_, id) = slots.iter().filter(|(_, slot)| which(slot)).map(heard).min()?;
        slots.remove(&id)
    }

    /// Releases a finished import's permit, and evicts the oldest result if there are too many.
    fn answered(&self, id: &str) {
        let (open, answers) = {
            let mut slots = self.slots.lock();
            let open = slots.get_mut(id).and_then(|slot| slot.open.take());
            (open, slots.values().filter(|slot| slot.open.is_none()).count())
        };
        drop(open);
        if answers > MAX_ANSWERS {
            drop(self.forget_oldest(|slot| slot.open.is_none()));
        }
    }
}

/// Collects an import's result, and removes the upload once it has been idle for too long.
async fn supervise(
    table: Weak<UploadTable>,
    id: String,
    upload: Arc<Upload>,
    added: BoxStream<'static, Result<AddedOutput>>,
    idle_timeout: Duration,
) {
    let over = async { Some(BufferedResponse::of(added).await) };
    let silent = async {
        upload.until_silent(idle_timeout).await;
        None
    };
    if let Some(answer) = smol::future::or(over, silent).await {
        upload.close(answer);
        if let Some(table) = table.upgrade() {
            table.answered(&id);
        }
        upload.until_silent(idle_timeout).await;
    }
    let slot = table.upgrade().and_then(|table| table.slots.lock().remove(&id));
    if let Some(slot) = slot {
        log::debug!(target: "adder", "an upload was discarded after {idle_timeout:?} without data");
        slot.task.detach();
    }
}

#[cfg(test)]
mod tests {
    use super::super::incoming::channel;
    use super::*;
    use futures::{stream, StreamExt as _};

    const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

    fn begin(uploads: &Uploads, slot: OpenSlot, added: BoxStream<'static, Result<AddedOutput>>) -> String {
        // Nobody reads the pieces here.
        let (import, _) = channel(7);
        uploads.begin(slot, Upload::new(7, true, import), added).expect("a name")
    }

    #[test]
    fn who_has_been_silent_longest_makes_room() {
        let uploads = Uploads::new(IDLE_TIMEOUT);
        let one = || uploads.slot(1).map(|slot| begin(&uploads, slot, stream::pending().boxed()));
        let ids: Vec<_> = (0..MAX_OPEN).map(|_| one().expect("room")).collect();
        assert_eq!(one(), None, "all are at work");
        for (id, silent) in [(&ids[2], STALL_THRESHOLD), (&ids[5], 2 * STALL_THRESHOLD)] {
            let upload = uploads.find(id).expect("it is there");
            *upload.heard.lock() -= silent;
        }
        one().expect("room");
        assert!(uploads.find(&ids[5]).is_err(), "silent longest");
        one().expect("room");
        assert!(uploads.find(&ids[2]).is_err());
        assert_eq!(one(), None, "the others are at work");
    }

    #[test]
    fn only_the_newest_answers_are_kept() {
        let uploads = Uploads::new(IDLE_TIMEOUT);
        let ids: Vec<_> = (0..MAX_ANSWERS + 3)
            .map(|_| {
                let id = begin(&uploads, uploads.slot(1).expect("room"), stream::empty().boxed());
                let upload = uploads.find(&id).expect("it is there");
                runtime::block_on(upload.answered());
                // The permit is released shortly after the result is set.
                while uploads.0.slots.lock().get(&id).is_some_and(|slot| slot.open.is_some()) {
                    std::thread::yield_now();
                }
                id
            })
            .collect();
        let kept = |id: &String| uploads.0.slots.lock().contains_key(id);
        while ids.iter().filter(|id| kept(id)).count() > MAX_ANSWERS {
            std::thread::yield_now();
        }
        assert!(ids[3..].iter().all(kept), "the oldest go");
    }
}
