//! Deterministic fuzz inputs, derived from a seed.
//!
//! libFuzzer chooses its next input by the coverage of the last ones, which varies with addresses, hash maps
//! and threads, so two of its runs differ even with the same seed. The gate runs these inputs instead.

use pinfold::fuzz::{seeds, Target};
use std::io;
use std::path::{Path, PathBuf};
use testkit::dice::Dice;

/// Maximum number of changes per mutant.
const CHANGES: usize = 4;
/// Maximum number of bytes that one change removes or inserts.
const STRETCH: usize = 32;
/// Bytes that parsers trip over.
const AWKWARD: &[u8] = b"\x00\x01\x7f\x80\xff09\n \"%,./:\\";

/// Writes the target's corpus, its seeds and `count` mutants of them into `folder`; returns the files in that
/// order.
pub fn write(target: &Target, count: usize, seed: u64, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let originals = originals(target);
    let mut dice = Dice::of(seed);
    let mutants = (0..count).map(|_| {
        let mut input = dice.pick(&originals).clone();
        for _ in 0..=dice.below(CHANGES) {
            let other = dice.pick(&originals);
            change(&mut input, other, &mut dice);
        }
        input.truncate(target.max_len);
        input
    });
    std::fs::create_dir_all(folder)?;
    let write = |(number, input): (usize, Vec<u8>)| {
        let path = folder.join(number.to_string());
        std::fs::write(&path, input).map(|()| path)
    };
    originals.iter().cloned().chain(mutants).enumerate().map(write).collect()
}

/// The inputs that fuzzing starts from: the target's corpus and its seeds.
pub fn originals(target: &Target) -> Vec<Vec<u8>> {
    let corpus = testkit::fuzz::corpus(target.name).into_iter().map(|(_, input)| input);
    corpus.chain(seeds(target.name)).collect()
}

/// Changes `input` in one place, perhaps with a piece of `other`.
fn change(input: &mut Vec<u8>, other: &[u8], dice: &mut Dice) {
    let at = dice.below(input.len() + 1);
    let length = 1 + dice.below(STRETCH);
    let from = dice.below(other.len() + 1);
    let mut replace = |removed: usize, with: &[u8]| {
        input.splice(at..input.len().min(at.saturating_add(removed)), with.iter().copied());
    };
    match dice.below(8) {
        0 => replace(1, &[dice.number() as u8]),
        1 => replace(1, &[*dice.pick(AWKWARD)]),
        2 => replace(length, &[]),
        3 => replace(0, &vec![*dice.pick(AWKWARD); length]),
        4 => replace(0, &other[from..other.len().min(from + length)]),
        5 => replace(usize::MAX, &other[from..]),
        _ => {
            if let Some(byte) = input.get_mut(at) {
                *byte ^= 1 << dice.below(8);
            }
        }
    }
}
