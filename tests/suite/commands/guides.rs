//! Runs the `sh` blocks of the guides in docs/start, docs/guides and docs/operations verbatim, on isolated
//! boards with the default ports.
//!
//! Words after `sh` in a block's opening fence control where and how it runs. Readers do not see them:
//!
//! | word | meaning |
//! |---|---|
//! | `board2` | on the second board (default: the first); `board1 board2` on both, one after the other |
//! | `stays` | keeps running in its own terminal; the test waits for the lines of the next `text` block |
//! | `until` | repeated until it prints what the `text` block after it shows |
//! | `captures=NAME` | saves its output as `$NAME` on all boards, as if the reader had copied it |
//! | `types=NAME` | answers its prompt with `$NAME` |
//! | `fails` | must exit with a non-zero code |
//! | `manual` | it is not run: it needs Docker, the Internet or a program that the tests do not have |
//! | `ends=WORD,…` | first stops (Ctrl-C) the `stays` blocks that are marked `name=WORD` |
//!
//! Blocks on one board share variables and the working directory, like lines typed into one terminal. A
//! `text` block after a block shows the expected output: its lines must appear in that order, possibly with
//! others in between, and `…` matches anything within a line. `scp FILE boardN:` copies to another board's
//! home; `ssh HOST COMMAND` runs in a folder of that name; `sudo` just runs the command. Indented blocks are
//! file contents or output, and are not run. Blocks inside an HTML comment, which a rendered page hides, set
//! up what the reader already has, or check a result.
//!
//! `ipfs-cluster-service` is the real one, and `ipfs-cluster-ctl` is pinfold under that name. Kubo daemons
//! run with mDNS off and are connected explicitly once they are ready, because Kubo never fetches from a node
//! that it met while starting (ipfs/boxo#1201).

use crate::support;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use support::boards::{Boards, Running};
use support::wait_for;

/// The time limit for one block.
const PATIENCE: Duration = Duration::from_secs(120);

/// A block of commands and its expected output.
struct Block {
    line: usize,
    words: Vec<String>,
    script: String,
    shows: Vec<String>,
}

impl Block {
    fn says(&self, word: &str) -> bool {
        self.words.iter().any(|w| w == word)
    }

    fn value(&self, key: &str) -> Option<&str> {
        self.words.iter().find_map(|w| w.strip_prefix(key)?.strip_prefix('='))
    }

    /// Whether the block runs `program`.
    fn types(&self, program: &str) -> bool {
        let mut commands = self.script.lines().flat_map(|line| line.split(['|', ';', '&', '(', '`']));
        commands.any(|command| {
            let mut words = command.split_whitespace().skip_while(|word| ["sudo", "!"].contains(word));
            words.next() == Some(program)
        })
    }

    fn boards(&self) -> Vec<usize> {
        let named: Vec<usize> =
            self.words.iter().filter_map(|w| w.strip_prefix("board")?.parse().ok()).collect();
        if named.is_empty() {
            vec![1]
        } else {
            named
        }
    }
}

fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// The pages for users, except start/install.md, which the package tests cover.
fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    for part in ["start", "guides", "operations"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(part);
        for entry in std::fs::read_dir(folder).expect(part) {
            pages.push(format!("{part}/{}", entry.expect("an entry").file_name().display()));
        }
    }
    pages.retain(|page| page != "start/install.md");
    pages
}

/// The blocks of a guide, in order.
fn blocks(text: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let Some(info) = line.trim_start().strip_prefix("```") else { continue };
        let inside: Vec<&str> = lines.by_ref().map(|(_, l)| l).take_while(|l| l.trim() != "```").collect();
        let mut words = info.split_whitespace().map(str::to_string);
        match words.next().as_deref() {
            Some("sh") => blocks.push(Block {
                line: number + 1,
                words: words.collect(),
                script: inside.join("\n"),
                shows: Vec::new(),
            }),
            Some("text") => {
                let before = blocks.last_mut().expect("a text block stands after a sh block");
                before.shows =
                    inside.iter().map(ToString::to_string).filter(|l| !l.trim().is_empty()).collect();
            }
            Some("mermaid") => {}
            other => panic!("line {}: a block of {other:?} in a guide", number + 1),
        }
    }
    blocks.retain(|block| !block.says("manual"));
    blocks
}

/// Whether `line` matches `shown`, in which `…` is a wildcard.
fn looks_like(line: &str, shown: &str) -> bool {
    let mut parts = shown.trim().split('…');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = line.trim().strip_prefix(first) else { return false };
    let mut ends_open = false;
    for part in parts {
        ends_open = part.is_empty();
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    ends_open || rest.is_empty()
}

/// The first expected line that is missing from the output.
fn missing<'s>(printed: &str, shows: &'s [String]) -> Option<&'s str> {
    let mut lines = printed.lines();
    shows.iter().find(|shown| !lines.by_ref().any(|line| looks_like(line, shown))).map(String::as_str)
}

/// Wraps a block so that it inherits the variables and working directory of earlier blocks. A `stays` block
/// does not save its own, because it exits after later blocks have run.
fn wrapped(block: &Block, captured: &BTreeMap<String, String>) -> String {
    let (script, stays) = (&block.script, block.says("stays"));
    let given: String = captured.iter().map(|(k, v)| format!("export {k}='{v}'\n")).collect();
    let kept = match stays {
        true => "",
        false => {
            "trap 'set +a; export -p | grep -v PWD= > \"$HOME/.guide-env\"; pwd > \"$HOME/.guide-pwd\"' EXIT\n"
        }
    };
    let typed = block.value("types").map_or(String::new(), |name| {
        format!("printf '%s\\n' \"${name}\" > \"$HOME/.guide-typed\"; exec < \"$HOME/.guide-typed\"\n")
    });
    format!(
        "{given}{typed}if [ -e \"$HOME/.guide-env\" ]; then . \"$HOME/.guide-env\"; cd \"$(cat \"$HOME/.guide-pwd\")\"; fi\n\
         set -a\n{kept}{script}\n"
    )
}

fn play(name: &str, count: usize) {
    let blocks = blocks(&read(name));
    if blocks.iter().any(|block| block.types("ipfs")) && support::kubo::needed().is_none() {
        return;
    }
    let mut ipfs_cluster = None;
    if blocks.iter().any(|block| block.types("ipfs-cluster-service")) {
        ipfs_cluster = support::ipfs_cluster::needed();
        if ipfs_cluster.is_none() {
            return;
        }
    }
    let typed = |program: &&str| blocks.iter().any(|block| block.types(program));
    if !["curl", "mkfs.ext4", "openssl", "pgrep"].into_iter().filter(typed).all(support::has) {
        return;
    }
    let Some(boards) = Boards::new(count) else { return };
    boards.add_scp();
    boards.add_ssh();
    boards.add_sudo();
    if let Some(program) = &ipfs_cluster {
        boards.add_ipfs_cluster(program);
    }
    if name == "guides/vpn.md" {
        boards.add_vpn();
    }
    let mut captured = BTreeMap::new();
    let mut running: Vec<(String, Running)> = Vec::new();
    for block in blocks {
        let at = format!("{name}:{}", block.line);
        for ended in block.value("ends").into_iter().flat_map(|names| names.split(',')) {
            let found = running.iter().position(|(n, _)| n == ended);
            let (_, mut ended) =
                running.remove(found.unwrap_or_else(|| panic!("{at}: nothing named {ended} runs")));
            ended.interrupt();
        }
        let script = wrapped(&block, &captured);
        if block.says("stays") {
            let name = block.value("name").map_or_else(|| at.replace([':', '/'], "-"), str::to_string);
            // Use a separate log, or output of an earlier block with the same name would end the wait.
            let mut started = boards.start(block.boards()[0], &format!("{name}-{}", block.line), &script);
            for shown in &block.shows {
                started.wait_until(&at, |log| log.lines().any(|line| looks_like(line, shown)).then_some(()));
            }
            running.push((name, started));
            continue;
        }
        let run_on = |board| {
            let output = boards.sh(board, &script);
            let (out, err) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            if output.status.success() == block.says("fails") {
                return Err(format!("{}\n{}\n{out}\n{err}", block.script, output.status));
            }
            match missing(&format!("{out}\n{err}"), &block.shows) {
                Some(line) => {
                    Err(format!("{}\ndid not print: {line}\nit printed:\n{out}\n{err}", block.script))
                }
                None => Ok(out.trim().to_string()),
            }
        };
        let run =
            || block.boards().into_iter().map(&run_on).collect::<Result<Vec<_>, _>>().map(|all| all.concat());
        let printed = if block.says("until") {
            wait_for(&at, PATIENCE, run)
        } else {
            run().unwrap_or_else(|what| {
                for (name, running) in &running {
                    eprintln!("--- {name} ---\n{}", running.log());
                }
                panic!("{at}: {what}")
            })
        };
        if let Some(variable) = block.value("captures") {
            captured.insert(variable.to_string(), printed);
        }
    }
}

/// Defines one test per guide, given the number of boards it needs.
macro_rules! guides {
    ($($(#[$tier:meta])* $test:ident: $file:literal on $boards:literal;)*) => {
        $(
            #[test]
            $(#[$tier])*
            fn $test() {
                play($file, $boards);
            }
        )*

        #[test]
        fn every_guide_is_played() {
            let played = [$($file),*];
            for page in pages().iter().filter(|page| !blocks(&read(page)).is_empty()) {
                assert!(played.contains(&page.as_str()), "{page} is played by no test");
            }
        }
    };
}

guides! {
    first_cluster: "start/first-cluster.md" on 1;
    three_boards: "start/three-boards.md" on 3;
    files: "guides/files.md" on 1;
    gateway: "guides/gateway.md" on 1;
    mirrors: "guides/mirrors.md" on 2;
    pinning_service: "guides/pinning-service.md" on 1;
    monitoring: "operations/monitoring.md" on 1;
    troubleshooting: "operations/troubleshooting.md" on 1;
    scrub: "operations/scrub.md" on 1;
    selftest: "operations/selftest.md" on 1;
    moving_copies: "operations/moving-copies.md" on 1;
    #[ignore = "slow: CPU time"]
    private_network: "guides/private-network.md" on 4;
    public_network: "guides/public-network.md" on 1;
    security: "operations/security.md" on 2;
    upgrading: "operations/upgrading.md" on 3;
    backup_and_restore: "operations/backup-and-restore.md" on 1;
    #[ignore = "slow: long waits"]
    moving_from_ipfs_cluster: "guides/moving-from-ipfs-cluster.md" on 3;
    #[ignore = "slow: CPU time"]
    back_to_ipfs_cluster: "guides/back-to-ipfs-cluster.md" on 3;
    crdt_deployments: "guides/crdt-deployments.md" on 2;
    #[ignore = "slow: needs ipfs-cluster, which the gate does not build"]
    collaborative_cluster: "guides/collaborative-cluster.md" on 2;
    from_kubo: "guides/from-kubo.md" on 1;
    #[ignore = "slow: long waits"]
    composite: "guides/composite.md" on 2;
    lost_majority: "operations/lost-majority.md" on 3;
    board_failures: "operations/board-failures.md" on 4;
    external_disk: "guides/external-disk.md" on 1;
    another_house: "guides/another-house.md" on 2;
    vpn: "guides/vpn.md" on 2;
    small_boards: "guides/small-boards.md" on 1;
    api_examples: "reference/api-examples.md" on 1;
    stolen_board: "operations/stolen-board.md" on 4;
}

#[test]
fn no_command_escapes_the_tests_by_being_indented() {
    for page in pages() {
        let mut is_fenced = false;
        for line in read(&page).lines() {
            is_fenced ^= line.trim_start().starts_with("```");
            let Some(indented) = line.strip_prefix("    ").filter(|_| !is_fenced) else { continue };
            let program = indented.split_whitespace().find(|word| !word.contains('=')).unwrap_or_default();
            let is_command = ["pinfold", "ipfs", "sudo", "docker", "curl", "echo"].contains(&program)
                || program.starts_with("ipfs-cluster-");
            assert!(!is_command, "{page}: put this into a sh block: {indented}");
        }
    }
}

#[test]
fn lines_are_compared_with_their_gaps() {
    assert!(looks_like("peer 12D3 is ready", "peer … is ready"));
    assert!(looks_like("  peer 12D3 is ready: 3 members", "peer … is ready…"));
    assert!(!looks_like("peer 12D3 is ready: 3 members", "peer … is ready"));
    assert!(!looks_like("a peer", "peer"));
    let shows = ["a".to_string(), "c".to_string()];
    assert_eq!(missing("a\nb\nc\n", &shows), None);
    assert_eq!(missing("c\nb\na\n", &shows), Some("c"));
}
