//! The corpus of the fuzz targets, and what they make of their input.
//!
//! `tests/fuzz/corpus/TARGET.hex` has what the fuzzer has learnt, one input per line. Inputs that were given a name, such as
//! findings, are files in the folder `TARGET` beside it.

use std::path::{Path, PathBuf};

pub fn corpus_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus")
}

/// A target's inputs, each with where it is from.
pub fn corpus(target: &str) -> Vec<(String, Vec<u8>)> {
    let folder = corpus_folder().join(target);
    let packed = std::fs::read_to_string(folder.with_extension("hex")).expect("a corpus");
    let decode = |line: &str| data_encoding::HEXLOWER.decode(line.as_bytes()).expect("hexadecimal digits");
    let learnt =
        packed.lines().zip(1..).map(|(line, number)| (format!("{target}.hex:{number}"), decode(line)));
    let entries = std::fs::read_dir(&folder).into_iter().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    let named = files.iter().map(|file| (file.display().to_string(), std::fs::read(file).expect("an input")));
    learnt.chain(named).collect()
}

/// Bytes, taken from the front: decisions first, text last. At the end everything is zero.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn byte(&mut self) -> u8 {
        match self.0.split_first() {
            Some((first, rest)) => {
                self.0 = rest;
                *first
            }
            None => 0,
        }
    }

    pub fn below(&mut self, n: usize) -> usize {
        usize::from(self.byte()) % n.max(1)
    }

    pub fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.byte())
    }

    /// A number of the kind that code trips over: small, near a power of two, at the end, or any.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            n @ 0..=199 => u64::from(n),
            n @ 200..=231 => 1 << (2 * (n - 200)),
            n @ 232..=247 => u64::MAX - u64::from(n - 232),
            _ => u64::from_le_bytes(self.array()),
        }
    }

    /// Some bytes: their length comes first.
    pub fn bytes(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte());
        self.take(length)
    }

    /// At most that many bytes.
    pub fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Whether nothing is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    pub fn text(&mut self) -> std::borrow::Cow<'a, str> {
        String::from_utf8_lossy(self.rest())
    }
}

/// `data` in pieces whose lengths follow from `seed`.
pub fn pieces<E>(data: &[u8], seed: u8) -> Vec<Result<bytes::Bytes, E>> {
    let (mut out, mut rest, mut state) = (Vec::new(), data, u32::from(seed) | 1);
    while !rest.is_empty() {
        state = state.wrapping_mul(0x9e37_79b1).rotate_left(7);
        let (piece, after) = rest.split_at((1 + state as usize % 37).min(rest.len()));
        out.push(Ok(bytes::Bytes::copy_from_slice(piece)));
        rest = after;
    }
    out
}

/// Where the inputs of this process have their folders: in memory, where `tests/fuzz/run` finds a place for that.
pub fn folders() -> PathBuf {
    let base = std::env::var_os("PINFOLD_FUZZ_DIR").map_or_else(std::env::temp_dir, Into::into);
    base.join(format!("pinfold-fuzz-{}", std::process::id()))
}

/// An empty folder, made anew for each input.
pub fn folder(name: &str) -> PathBuf {
    let folder = folders().join(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).expect("a folder for an input");
    folder
}
