//! All fuzz targets in one executable behind libFuzzer. `tests/fuzz/run` builds and runs it.
//!
//! The environment variable `PINFOLD_FUZZ` selects the target. `tests/fuzz/targets` describes the targets and
//! their checks. This harness adds a memory check: peak allocation for an input of n bytes must stay within
//! the target's allowance, whatever lengths and counts the input claims.
//!
//! `PINFOLD_FUZZ=list` prints each target's name and maximum input length instead. `PINFOLD_FUZZ=seeds`
//! writes the seed inputs to the folder `PINFOLD_FUZZ_SEEDS`, with one subfolder per target. With
//! `PINFOLD_FUZZ_MUTANTS="COUNT SEED FOLDER"`, the program writes the target's [`mutants`] and prints their
//! paths instead of fuzzing.

#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
mod memory;
#[cfg(fuzzing)]
mod mutants;

#[cfg(not(fuzzing))]
fn main() {
    eprintln!("This was built without instrumentation: tests/fuzz/run builds and runs the fuzz targets.");
    std::process::exit(2);
}

#[cfg(fuzzing)]
mod fuzzer {
    use super::{memory, mutants};
    use libfuzzer_sys::fuzz_target;
    use pinfold::fuzz::{Target, TARGETS};
    use std::io::Write as _;
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;

    #[global_allocator]
    static ALLOCATOR: memory::Counting = memory::Counting;

    static CHOSEN: OnceLock<&'static Target> = OnceLock::new();

    /// A logger that formats each record and discards it, so that the formatting code is fuzzed too.
    struct Formatted;

    impl log::Log for Formatted {
        fn enabled(&self, _: &log::Metadata<'_>) -> bool {
            true
        }
        fn log(&self, record: &log::Record<'_>) {
            std::hint::black_box(record.args().to_string());
        }
        fn flush(&self) {}
    }

    fn write_seeds() -> std::io::Result<()> {
        let base = std::env::var_os("PINFOLD_FUZZ_SEEDS").map(PathBuf::from).unwrap_or_default();
        for target in TARGETS {
            let folder = base.join(target.name);
            std::fs::create_dir_all(&folder)?;
            for (n, seed) in mutants::originals(target).into_iter().enumerate() {
                std::fs::write(folder.join(format!("seed-{n:02}")), &seed)?;
            }
        }
        Ok(())
    }

    /// Prints the paths as libFuzzer's `-seed_inputs` takes them.
    fn write_mutants(target: &Target, requested: &str) -> Result<(), Box<dyn std::error::Error>> {
        let [count, seed, folder] = requested.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            return Err("PINFOLD_FUZZ_MUTANTS must be COUNT SEED FOLDER".into());
        };
        let files = mutants::write(target, count.parse()?, seed.parse()?, Path::new(folder))?;
        print!("{}", files.iter().map(|file| file.to_string_lossy()).collect::<Vec<_>>().join(","));
        Ok(std::io::stdout().flush()?)
    }

    fn choose() {
        let name = std::env::var("PINFOLD_FUZZ").unwrap_or_default();
        if name == "list" {
            for target in TARGETS {
                println!("{} {}", target.name, target.max_len);
            }
            std::process::exit(0);
        }
        if name == "seeds" {
            write_seeds().expect("the seeds are written");
            std::process::exit(0);
        }
        let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
            eprintln!("PINFOLD_FUZZ names no target ({name:?}); `list` lists them");
            std::process::exit(2);
        };
        if let Ok(requested) = std::env::var("PINFOLD_FUZZ_MUTANTS") {
            write_mutants(target, &requested).expect("the mutants are written");
            std::process::exit(0);
        }
        let _ = CHOSEN.set(target);
        let _ = log::set_logger(&Formatted);
        log::set_max_level(log::LevelFilter::Debug);
        // Warm up, so that one-time allocations (threads, tables) are not charged to the first input.
        (target.run)(&[]);
    }

    fuzz_target!(init: choose(), |data: &[u8]| {
        let Some(target) = CHOSEN.get() else { return };
        let start = memory::start();
        (target.run)(data);
        let (peak, allowed) = (memory::peak_since(start), target.allowed(data.len()));
        assert!(
            peak <= allowed,
            "{} bytes of input made the process hold {peak} bytes more; {allowed} are allowed",
            data.len()
        );
    });
}
