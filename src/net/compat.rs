//! Code that exists only for peers of older pinfold releases.
//!
//! [`Method::is_unknown`] serves every release that lacks one of the current calls, and [`offered_field`]
//! serves releases before 0.15.

use crate::rpc::Method;
use pinfold_base::error::{Error, Kind};

impl<Q, A> Method<Q, A> {
    /// Whether a peer failed with this error because its release does not have the call. Released peers mark
    /// that only by naming the call.
    pub fn is_unknown(&self, error: &Error) -> bool {
        error.kind() == Kind::Version && error.message().contains(self.name())
    }
}

/// The `offered` field of an advert for the shared name. Before answering the name, releases before 0.15 ask
/// the boards that advertise a lower value, so this is the lowest possible one.
pub(crate) fn offered_field() -> (&'static str, String) {
    ("offered", i64::MIN.to_string())
}
