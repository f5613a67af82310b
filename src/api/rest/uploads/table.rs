//! Which uploads there are, under which names, and for how long. One that nobody asks about ends, and then is what one of
//! `POST /add` is whose client has gone: garbage.

use super::answer::BufferedResponse;
use super::incoming::Upload;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::AddedOutput;
use smol::lock::{Semaphore, SemaphoreGuardArc};
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Most imports at once that wait for pieces. Each holds back a batch of blocks.
const MAX_OPEN: usize = 8;
/// An upload that has been silent for this long makes room for another one when all places are taken.
const STALLED: Duration = Duration::from_secs(60);
/// Most answers that are kept; the oldest goes first.
const MAX_ANSWERS: usize = 16;

/// The uploads of one peer, whichever way they come.
#[derive(Clone)]
pub(crate) struct Uploads(Arc<UploadTable>);

struct UploadTable {
    places: Mutex<HashMap<String, UploadSlot>>,
    open: Arc<Semaphore>,
    patience: Duration,
}

struct UploadSlot {
    upload: Arc<Upload>,
    /// Until the import is over.
    open: Option<SemaphoreGuardArc>,
    /// Takes the import's answer, and ends the upload in time.
    task: smol::Task<()>,
}

impl Uploads {
    /// `patience`: how long an upload waits for its next piece, and an answer for being asked for.
    pub(crate) fn new(patience: Duration) -> Uploads {
        Uploads(Arc::new(UploadTable {
            places: Mutex::default(),
            open: Arc::new(Semaphore::new(MAX_OPEN)),
            patience,
        }))
    }

    /// Room for one more; `None` when all that are open are at work.
    pub(super) fn place(&self) -> Option<SemaphoreGuardArc> {
        self.0.open.try_acquire_arc().or_else(|| {
            let stalled =
                self.0.forget_oldest(|place| place.open.is_some() && place.upload.is_silent(STALLED));
            drop(stalled?);
            self.0.open.try_acquire_arc()
        })
    }

    /// Gives an upload its name.
    pub(super) fn begin(
        &self,
        open: SemaphoreGuardArc,
        upload: Upload,
        added: BoxStream<'static, Result<AddedOutput>>,
    ) -> Result<String> {
        let mut random = [0; 16];
        // Whoever knows the name may go on with the upload.
        getrandom::fill(&mut random).map_err(|e| Error::io(format!("cannot get random numbers: {e}")))?;
        let (id, upload) = (data_encoding::HEXLOWER.encode(&random), Arc::new(upload));
        // Begun under the lock: it finds its place when it ends.
        let mut places = self.0.places.lock();
        let task = runtime::spawn(attend(
            Arc::downgrade(&self.0),
            id.clone(),
            upload.clone(),
            added,
            self.0.patience,
        ));
        places.insert(id.clone(), UploadSlot { upload, open: Some(open), task });
        Ok(id)
    }

    /// The upload of this name.
    pub(super) fn find(&self, id: &str) -> Result<Arc<Upload>> {
        let found = self.0.places.lock().get(id).map(|place| place.upload.clone());
        let upload = found.ok_or_else(unknown)?;
        upload.heard();
        Ok(upload)
    }

    /// Ends an upload. What is not pinned yet is garbage.
    pub(super) fn end(&self, id: &str) -> Result<()> {
        let place = self.0.places.lock().remove(id).ok_or_else(unknown)?;
        place.upload.interrupt();
        place.upload.close(BufferedResponse::failed(unknown()));
        Ok(())
    }
}

fn unknown() -> Error {
    Error::not_found("no such upload; it expired, or this peer was restarted: start the upload again")
}

impl UploadTable {
    /// Takes out the upload among `which` that has been silent longest.
    fn forget_oldest(&self, which: impl Fn(&UploadSlot) -> bool) -> Option<UploadSlot> {
        let mut places = self.places.lock();
        let heard = |(id, place): (&String, &UploadSlot)| (*place.upload.heard.lock(), id.clone());
        let (_, id) = places.iter().filter(|(_, place)| which(place)).map(heard).min()?;
        places.remove(&id)
    }

    /// The import is over: its place is free, and its answer one of those that wait.
    fn answered(&self, id: &str) {
        let (open, answers) = {
            let mut places = self.places.lock();
            let open = places.get_mut(id).and_then(|place| place.open.take());
            (open, places.values().filter(|place| place.open.is_none()).count())
        };
        drop(open);
        if answers > MAX_ANSWERS {
            drop(self.forget_oldest(|place| place.open.is_none()));
        }
    }
}

/// Takes an import's answer, and forgets the upload when nobody has asked about it for long.
async fn attend(
    table: Weak<UploadTable>,
    id: String,
    upload: Arc<Upload>,
    added: BoxStream<'static, Result<AddedOutput>>,
    patience: Duration,
) {
    let over = async { Some(BufferedResponse::of(added).await) };
    let silent = async {
        upload.until_silent(patience).await;
        None
    };
    if let Some(answer) = smol::future::or(over, silent).await {
        upload.close(answer);
        if let Some(table) = table.upgrade() {
            table.answered(&id);
        }
        upload.until_silent(patience).await;
    }
    let place = table.upgrade().and_then(|table| table.places.lock().remove(&id));
    if let Some(place) = place {
        log::debug!(target: "adder", "an upload was discarded after {patience:?} without data");
        place.task.detach();
    }
}

#[cfg(test)]
mod tests {
    use super::super::incoming::way;
    use super::*;
    use futures::{stream, StreamExt as _};

    const PATIENCE: Duration = Duration::from_secs(3600);

    fn begin(
        uploads: &Uploads,
        place: SemaphoreGuardArc,
        added: BoxStream<'static, Result<AddedOutput>>,
    ) -> String {
        // Nobody reads the pieces here.
        let (import, _) = way(7);
        uploads.begin(place, Upload::new(7, true, import), added).expect("a name")
    }

    #[test]
    fn who_has_been_silent_longest_makes_room() {
        let uploads = Uploads::new(PATIENCE);
        let one = || uploads.place().map(|place| begin(&uploads, place, stream::pending().boxed()));
        let ids: Vec<_> = (0..MAX_OPEN).map(|_| one().expect("room")).collect();
        assert_eq!(one(), None, "all are at work");
        for (id, silent) in [(&ids[2], STALLED), (&ids[5], 2 * STALLED)] {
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
        let uploads = Uploads::new(PATIENCE);
        let ids: Vec<_> = (0..MAX_ANSWERS + 3)
            .map(|_| {
                let id = begin(&uploads, uploads.place().expect("room"), stream::empty().boxed());
                let upload = uploads.find(&id).expect("it is there");
                runtime::block_on(upload.answered());
                // Its place is free a moment after its answer is there.
                while uploads.0.places.lock().get(&id).is_some_and(|place| place.open.is_some()) {
                    std::thread::yield_now();
                }
                id
            })
            .collect();
        let kept = |id: &String| uploads.0.places.lock().contains_key(id);
        while ids.iter().filter(|id| kept(id)).count() > MAX_ANSWERS {
            std::thread::yield_now();
        }
        assert!(ids[3..].iter().all(kept), "the oldest go");
    }
}
