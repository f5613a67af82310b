//! Replaces `pthread_mutexattr_setrobust` in static executables. musl's version fails if the kernel has no
//! robust futexes, and LMDB then cannot open anything ("function not implemented").
//!
//! Every Linux kernel of the last twenty years has them, but qemu's user-mode emulation and some sandboxes do
//! not. They matter because `state check` may be killed while it holds the reader table's mutex, which must
//! not block a running daemon forever. Where they are supported, this sets the same flag as musl. Elsewhere
//! the mutex is an ordinary one, which is enough for a single process: the first process to open an
//! environment reinitializes its mutexes.
//!
//! Building LMDB without robust mutexes would lose that protection on every board, and its named semaphores
//! outlive a crash. The linker prefers the program's symbols to an archive's, so musl's function is left out.
//!
//! The flag must never be set without kernel support: a robust mutex is kept on a list that the kernel must
//! know about.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_long, c_uint, c_void};

extern "C" {
    fn syscall(number: c_long, ...) -> c_long;
}

/// The system call that musl itself uses to probe for robust lists.
const GET_ROBUST_LIST: c_long = if cfg!(target_arch = "x86_64") {
    274
} else if cfg!(target_arch = "arm") {
    339
} else {
    // From the generic table that newer architectures share.
    100
};
/// From `errno.h`; the same on all architectures.
const EINVAL: c_int = 22;
/// The robust bit of musl's mutex attribute, which is a single word.
const ROBUST: c_uint = 4;

fn kernel_has_lists() -> bool {
    let this_thread: c_long = 0;
    let mut head: *mut c_void = std::ptr::null_mut();
    let mut length: usize = 0;
    // SAFETY: the call writes a pointer and a size, to the two places that are given for them; nothing is
    // read through the pointer.
    unsafe { syscall(GET_ROBUST_LIST, this_thread, &raw mut head, &raw mut length) == 0 }
}

/// As specified by POSIX, except that it succeeds on a kernel without robust futexes.
///
/// # Safety
/// `attributes` must point to an initialised `pthread_mutexattr_t`. The caller is LMDB's C code.
#[no_mangle]
unsafe extern "C" fn pthread_mutexattr_setrobust(attributes: *mut c_uint, robust: c_int) -> c_int {
    // SAFETY: musl's type is a struct of one unsigned word.
    let word = unsafe { &mut *attributes };
    match robust {
        0 => *word &= !ROBUST,
        1 if kernel_has_lists() => *word |= ROBUST,
        1 => {}
        _ => return EINVAL,
    }
    0
}
