//! Code that exists only for peers and data of older pinfold releases.
//!
//! | module | serves |
//! |---|---|
//! | [`uploads`] | importers and holders of 0.4 and older |
//! | [`claims`] | clusters with a member before 0.12, whose state has no claims |
//! | [`links`] | the share links that such clusters store outside the file tree |
//! | [`upper_pins`] | lower clusters with a member before 0.46 or 0.47 |
//!
//! The conversions of old pins and links to entries are in `pins/upgrade.rs` and
//! `links/to_pins.rs`.

pub(crate) mod claims;
pub(crate) mod links;
pub(crate) mod uploads;
pub(crate) mod upper_pins;
