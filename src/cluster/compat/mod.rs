//! Code that exists only for peers and data of older pinfold releases.
//!
//! | module | serves |
//! |---|---|
//! | [`witness`] | clusters with a member before 0.3, which cannot have a witness |
//! | [`uploads`] | importers and holders of 0.4 and older |
//! | [`claims`] | clusters with a member before 0.12, whose state has no claims |
//! | [`links`] | the share links that such clusters store outside the file tree |
//! | [`calls`] | peers before 0.12, 0.15 or 0.19, which lack a call |
//!
//! The conversions of old pins and links to entries are in `files/pins/upgrade.rs` and
//! `files/links/to_pins.rs`. They commit tree operations without a check of permissions, which only `files`
//! may do.

pub(crate) mod calls;
pub(crate) mod claims;
pub(crate) mod links;
pub(crate) mod uploads;
pub(crate) mod witness;
