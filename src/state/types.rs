//! The outcome of a command, and the events that it emits.

use super::pin::Pin;
use super::tree::FileEvent;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Done,
    /// The pin as it was removed or as it is now stored.
    Pin(Box<Pin>),
    /// The number of pins moved; the others had changed in the meantime.
    Moved(u32),
}

/// A change to the state, delivered to the local tracker and the cluster layer in log order. Pins are
/// reference-counted, because thousands of events may be queued.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A pin was put (new or changed).
    Pinned(Arc<Pin>),
    /// A pin's holders or claims changed without a new request to pin it. Existing holders have nothing to
    /// do.
    Moved(Arc<Pin>),
    Unpinned(Arc<Pin>),
    /// A pin was removed because it expired.
    Expired(Arc<Pin>),
    /// A file or folder changed.
    File(Arc<FileEvent>),
    /// The set of members, or a member's record, changed.
    MembersChanged,
    /// Invitations, secrets, the roster, public content, or the alert or backup settings changed.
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
