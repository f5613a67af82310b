//! Process settings of the daemon: a higher limit on open files, and no core dumps.
//!
//! Shells and systemd set a soft limit of 1,024 files, for the sake of programs that use `select`. Every
//! connection and every block segment needs a descriptor, and running out would drop well-behaved clients.

use rustix::process::{getrlimit, set_dumpable_behavior, setrlimit, DumpableBehavior, Resource, Rlimit};

/// More than all of our own limits together can use. A higher value would only grow kernel tables.
const MAX_OPEN_FILES: u64 = 65_536;

/// Disables core dumps and crash reports, because the process's memory contains secrets and keys.
pub(super) fn keep_memory_private() {
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    let done =
        setrlimit(Resource::Core, none).and_then(|()| set_dumpable_behavior(DumpableBehavior::NotDumpable));
    if let Err(error) = done {
        log::debug!("a crash may leave a core dump: {error}");
    }
}

/// Raises the soft limit to what the hard one allows. What cannot be raised is left as it is.
pub(super) fn raise_limit() {
    let now = getrlimit(Resource::Nofile);
    // No limit at all is `None`.
    let wanted = now.maximum.map_or(MAX_OPEN_FILES, |hard| hard.min(MAX_OPEN_FILES));
    if now.current.is_some_and(|soft| soft < wanted) {
        let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum: now.maximum });
        if let Err(error) = raised {
            log::debug!("the limit of open files stays at {:?}: {error}", now.current);
        }
    }
}
