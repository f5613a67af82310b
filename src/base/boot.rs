//! The kernel's boot id: it changes with every boot, and containers share it with their host.

use std::sync::LazyLock;

/// Includes the trailing newline. `None` where a sandbox hides `/proc/sys`.
pub fn id() -> Option<&'static str> {
    static ID: LazyLock<Option<String>> =
        LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
    ID.as_deref()
}
