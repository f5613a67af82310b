//! Tells whether any pin is marked private, without reading all pins each time.

use crate::Files;
use pinfold_base::error::Result;
use pinfold_raft::journal::{LogPosition, MissedChanges, KEPT};
use pinfold_state::{Event, Pin, PinReader};

/// The result of the last search.
#[derive(Default)]
pub(crate) struct PrivateMarks {
    /// The log position at which no pin had a private mark.
    none_at: Option<LogPosition>,
    /// A pin that had one.
    example: Option<cid::Cid>,
}

fn is_private(pin: &Pin) -> bool {
    pin.mark() == Some(false)
}

impl Files {
    /// Blocks.
    pub(crate) fn has_private_marks(&self) -> Result<bool> {
        let (local, mut known) = (&self.service.local, self.service.private_marks.lock());
        if known.example.map_or(Ok(None), |cid| local.find(&cid))?.as_ref().is_some_and(is_private) {
            return Ok(true);
        }
        let now = LogPosition::end_of(self.tree.0.applied().index);
        let may_mark = |event: &Event| event.pin().is_none_or(|pin| is_private(pin));
        let is_unchanged = match known.none_at.map(|place| local.consensus().journal().behind(place, KEPT)) {
            Some(MissedChanges::Changes(changes)) => !changes.iter().any(|(_, event)| may_mark(event)),
            Some(MissedChanges::Unknown(_)) | None => false,
        };
        if !is_unchanged {
            let pins = PinReader::new(self.tree.0.clone());
            let found = pins.iter().find(|pin| pin.as_ref().map_or(true, is_private)).transpose()?;
            known.example = found.map(|pin| pin.cid);
        }
        known.none_at = known.example.is_none().then_some(now);
        Ok(known.example.is_some())
    }
}
