//! The corpus of the fuzz targets, and helpers that turn their input into values.
//!
//! `tests/fuzz/corpus/TARGET.hex` holds the inputs that the fuzzer has discovered, one per line. Named
//! inputs, such as findings, are files in the folder `TARGET` beside it.

use std::path::{Path, PathBuf};

pub fn corpus_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus")
}

/// A target's inputs, each with a label that says where it is stored.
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

/// A cursor over the fuzz input. Targets read their decisions first and free text last. Once it is exhausted,
/// it yields zeros.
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

    /// A number biased towards edge cases: small, a power of two, near `u64::MAX`, or arbitrary.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            n @ 0..=199 => u64::from(n),
            n @ 200..=231 => 1 << (2 * (n - 200)),
            n @ 232..=247 => u64::MAX - u64::from(n - 232),
            _ => u64::from_le_bytes(self.array()),
        }
    }

    /// A length-prefixed slice.
    pub fn bytes(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte());
        self.take(length)
    }

    /// The next `length` bytes, or fewer at the end of the input.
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

/// Splits `data` into pieces whose lengths derive from `seed`.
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

/// The parent of this process's scratch folders. `tests/fuzz/run` puts it in memory if it can.
pub fn folders() -> PathBuf {
    let base = std::env::var_os("PINFOLD_FUZZ_DIR").map_or_else(std::env::temp_dir, Into::into);
    base.join(format!("pinfold-fuzz-{}", std::process::id()))
}

/// An empty scratch folder, recreated for each input.
pub fn folder(name: &str) -> PathBuf {
    let folder = folders().join(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).expect("a folder for an input");
    folder
}
