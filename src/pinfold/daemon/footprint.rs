//! Keeps small what an idle peer has mapped of its own executable.
//!
//! A start runs through most of the program once, and the kernel maps what lies around each piece, too: ten megabytes that
//! count as this process's memory and are taken back last. An idle peer uses a small part of it. So all of it is let go now and
//! then; what is needed comes back from the page cache at once.

use pinfold_base::runtime;
use rustix::mm::{madvise, Advice};
use std::ffi::c_void;
use std::time::Duration;

/// When the start is over, with all that follows it.
const FIRST: Duration = Duration::from_secs(15);
/// Work maps the program again.
const AGAIN: Duration = Duration::from_secs(600);

/// Lets go of the program for as long as it runs.
pub(super) async fn keep_small() {
    runtime::sleep(FIRST).await;
    loop {
        if let Err(error) = runtime::unblock(|| advise(Advice::LinuxDontNeed)).await {
            // Only the figure suffers.
            log::debug!(target: "service", "the program remains mapped: {error}");
        }
        runtime::sleep(AGAIN).await;
    }
}

/// Tells the kernel what becomes of the program's code.
#[allow(unsafe_code)]
fn advise(advice: Advice) -> std::io::Result<()> {
    let program = std::fs::read_link("/proc/self/exe")?;
    let program = program.to_string_lossy();
    let mappings = std::fs::read_to_string("/proc/self/smaps")?;
    for (begin, end) in code(&mappings, &program) {
        // SAFETY: the mapping is private, cannot be written, and has no page that differs from the file: each comes back as it
        // was.
        unsafe { madvise(begin as *mut c_void, end - begin, advice)? };
    }
    Ok(())
}

/// Where the list has code of this program that is as in its file. A debugger or a loader may have changed some.
fn code(mappings: &str, program: &str) -> Vec<(usize, usize)> {
    let (mut all, mut last) = (Vec::new(), None);
    for line in mappings.lines() {
        let mut words = line.split_ascii_whitespace();
        match (words.next(), words.next()) {
            (Some("Anonymous:"), Some("0")) => all.extend(last.take()),
            (Some(range), Some("r-xp")) if line.ends_with(program) => last = range_of(range),
            (Some(word), _) if !word.ends_with(':') => last = None,
            _ => {}
        }
    }
    all
}

fn range_of(text: &str) -> Option<(usize, usize)> {
    let (begin, end) = text.split_once('-')?;
    Some((usize::from_str_radix(begin, 16).ok()?, usize::from_str_radix(end, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KiB of this program's code in memory. Tests beside this one run other parts of it.
    fn mapped() -> u64 {
        let program = std::fs::read_link("/proc/self/exe").expect("a path");
        let list = std::fs::read_to_string("/proc/self/smaps").expect("the mappings");
        let mut lines = list.lines().skip_while(|line| {
            !(line.contains(" r-xp ") && line.ends_with(program.to_str().expect("UTF-8")))
        });
        let line = lines.find_map(|line| line.strip_prefix("Rss:")).expect("a mapping of code");
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    }

    #[test]
    fn what_the_start_has_mapped_is_let_go_and_comes_back() {
        advise(Advice::LinuxPopulateRead).expect("mapped");
        let before = mapped();
        // Other tests bring some of it back at once.
        let after = (0..100).map(|_| {
            advise(Advice::LinuxDontNeed).expect("let go");
            mapped()
        });
        assert!(after.min().is_some_and(|after| after < before / 2), "of {before} KiB");
    }

    #[test]
    fn only_code_of_this_program_counts_that_is_as_in_its_file() {
        let listed = |rights: &str, file: &str, changed: u32| {
            let mapping = format!(
                "5581a000-5581c000 {rights} 0016a000 fd:00 42   {file}\nRss:  8 kB\nAnonymous:  {changed} kB\n\
                 7f00-7f10 rw-p 00000000 00:00 0\nAnonymous:  0 kB\n"
            );
            code(&mapping, "/usr/bin/pinfold")
        };
        assert_eq!(listed("r-xp", "/usr/bin/pinfold", 0), [(0x5581_a000, 0x5581_c000)]);
        for (rights, file, changed) in [
            ("r-xp", "/usr/bin/pinfold", 4),
            ("rw-p", "/usr/bin/pinfold", 0),
            ("r--p", "/usr/bin/pinfold", 0),
            ("r-xp", "/lib/libc.so", 0),
        ] {
            assert_eq!(listed(rights, file, changed), []);
        }
    }
}
