//! `memcmp` for the static executables, a word at a time.
//!
//! musl's compares byte by byte, and every search of a B-tree, in memory or in LMDB, spends most of its time there.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};

const WORD: usize = size_of::<usize>();

/// Takes the place of the C library's, whose `bcmp` calls it too. It must not compare slices or arrays, which would call
/// it again.
///
/// # Safety
/// Both pointers are readable for `length` bytes.
#[cfg_attr(target_env = "musl", no_mangle)]
unsafe extern "C" fn memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    let (left, right, mut at) = (left.cast::<u8>(), right.cast::<u8>(), 0);
    while length - at >= WORD {
        // SAFETY: a whole word is left of both.
        let word = |of: *const u8| unsafe { of.add(at).cast::<usize>().read_unaligned() };
        let (left, right) = (word(left), word(right));
        if left != right {
            return if left.to_be() < right.to_be() { -1 } else { 1 };
        }
        at += WORD;
    }
    while at < length {
        // SAFETY: a byte is left of both.
        let (left, right) = unsafe { (*left.add(at), *right.add(at)) };
        if left != right {
            return c_int::from(left) - c_int::from(right);
        }
        at += 1;
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_different_byte_decides_at_any_length_and_alignment() {
        let same: Vec<u8> = (100..140).collect();
        for (start, end) in (0..WORD).flat_map(|start| (start..=same.len()).map(move |end| (start, end))) {
            for (at, byte) in (0..same.len()).flat_map(|at| [(at, 0), (at, 255)]) {
                let mut other = same.clone();
                // What follows points the other way.
                other[at..].fill(!byte);
                other[at] = byte;
                let (left, right) = (&same[start..end], &other[start..end]);
                // SAFETY: both have this length.
                let found = unsafe { memcmp(left.as_ptr().cast(), right.as_ptr().cast(), left.len()) };
                assert_eq!(found.cmp(&0), left.iter().cmp(right), "{left:?} {right:?}");
            }
        }
    }
}
