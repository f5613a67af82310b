//! Markers in the error of a pin that timed out.
//!
//! The tracker's record of a failed pin has room only for the error's text, and must stay readable across
//! releases. These phrases are therefore part of that stored format. The rest of a message may be reworded.

/// Begins the error if no node offered a block.
pub const NO_PROVIDER: &str = "no provider found";
/// The embedded node has the root, but not every block below it.
pub const INCOMPLETE: &str = "of the incomplete ";
/// Kubo received some of the blocks.
pub(crate) const INCOMPLETE_IN_KUBO: &str = "no node has all of it";
/// The attempt was cancelled before its `pin_timeout`.
pub const CUT_SHORT: &str = "while other pins were waiting";

#[must_use]
pub fn was_cut_short(error: &str) -> bool {
    error.contains(CUT_SHORT)
}

/// Whether a stored error says that only some of the blocks were found.
#[must_use]
pub fn is_incomplete(error: &str) -> bool {
    error.contains(INCOMPLETE) || error.contains(INCOMPLETE_IN_KUBO)
}
