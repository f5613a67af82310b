//! Reads a copy back from its disk. A failing or counterfeit disk accepts writes that it does not keep.

use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use rustix::fs::{fadvise, Advice};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

const PIECE: usize = 1 << 20;

/// The copy must have been flushed.
pub fn compare(original: &Path, copy: &Path) -> Result<()> {
    if lookup::is_dir(original)? {
        return lookup::list(original)?
            .iter()
            .try_for_each(|path| compare(path, &copy.join(path.file_name().unwrap_or_default())));
    }
    if !is_same(original, copy).context(copy.display())? {
        return Err(Error::io("the disk has not kept what was written to it: use another disk"));
    }
    Ok(())
}

fn is_same(original: &Path, copy: &Path) -> io::Result<bool> {
    let (mut original, mut copy) = (File::open(original)?, File::open(copy)?);
    fadvise(&copy, 0, None, Advice::DontNeed)?;
    let (mut expected, mut found) = (vec![0; PIECE], vec![0; PIECE]);
    loop {
        let length = original.read(&mut expected)?;
        copy.read_exact(&mut found[..length])?;
        if length == 0 || expected[..length] != found[..length] {
            return Ok(length == 0);
        }
    }
}
