//! Compresses the page's scripts, which makes the executable smaller and spares the boards that work.

use flate2::write::GzEncoder;
use flate2::Compression;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=page");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    for entry in fs::read_dir("page")? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|ending| ending == "js") {
            let compressed = File::create(out.join(entry.file_name()).with_extension("js.gz"))?;
            let mut encoder = GzEncoder::new(compressed, Compression::best());
            io::copy(&mut File::open(entry.path())?, &mut encoder)?;
            encoder.finish()?;
        }
    }
    Ok(())
}
