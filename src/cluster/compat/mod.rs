//! Code that exists only for peers of older releases.

pub(crate) mod witness;
