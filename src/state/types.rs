//! What applying a command gives back, and what it tells the rest of the program.

use super::pin::Pin;
use super::tree::FileEvent;
use std::sync::Arc;

/// What applying a command gave back.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Done,
    /// The pin as it was removed or as it is now stored.
    Pin(Box<Pin>),
    /// So many pins were moved; the others had changed in the meantime.
    Moved(u32),
}

/// What applying changed, told to the local tracker and the cluster room, in log order. Pins are shared: thousands of
/// them may wait for a reader at one time.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A pin was put (new or changed).
    Pinned(Arc<Pin>),
    /// A pin got other holders, by nobody's wish but the cluster's: who holds it already has nothing to do.
    Moved(Arc<Pin>),
    Unpinned(Arc<Pin>),
    /// A pin was removed because its time was over.
    Expired(Arc<Pin>),
    /// A file or folder changed.
    File(Arc<FileEvent>),
    /// The set of members, or a member's record, changed.
    MembersChanged,
    /// Who may come in changed: invitations, the secret, the roster, or what is public. Also the settings for alerts and backups.
    TrustChanged,
    /// The whole state was replaced by a snapshot: compare everything again.
    Replaced,
}

impl Event {
    /// The pin that it is about; `None` when it is about something else.
    #[must_use]
    pub fn pin(&self) -> Option<&Arc<Pin>> {
        match self {
            Event::Pinned(pin) | Event::Moved(pin) | Event::Unpinned(pin) | Event::Expired(pin) => Some(pin),
            Event::File(_) | Event::MembersChanged | Event::TrustChanged | Event::Replaced => None,
        }
    }

    #[must_use]
    pub fn is_of_content(&self) -> bool {
        self.pin().is_some() || matches!(self, Event::File(_))
    }
}
