//! Marks a test failure as a timeout, which is the only kind of failure that the gate retries
//! (`.ci/missed-deadlines`).

/// Fails the test with a missed deadline.
#[track_caller]
pub fn missed(what: impl std::fmt::Display) -> ! {
    panic!("{}", message(what))
}

/// The message for a missed deadline, for callers that decide for themselves whether to fail.
pub fn message(what: impl std::fmt::Display) -> String {
    format!("missed deadline: {what}")
}

/// `assert!` for an upper bound on real time, which a busy machine can exceed. Assert everything else
/// separately.
#[macro_export]
macro_rules! assert_in_time {
    ($in_time:expr $(,)?) => {
        $crate::assert_in_time!($in_time, "{}", stringify!($in_time))
    };
    ($in_time:expr, $($what:tt)+) => {
        assert!($in_time, "missed deadline: {}", format_args!($($what)+))
    };
}
