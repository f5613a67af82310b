//! Checks the harness: every test file is compiled, and tests are not disturbed by elections or each other.

use crate::support::cluster::{free_port, ok, Cluster, PATIENCE};
use crate::support::files::becomes;
use crate::support::loop_disk::LoopDisk;
use crate::support::{steady, wait_for};
use std::path::Path;
use std::process::{Command, Stdio};

#[test]
fn every_file_is_compiled() {
    let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/suite");
    let main = std::fs::read_to_string(suite.join("main.rs")).expect("main.rs");
    for folder in std::fs::read_dir(suite).expect("tests/suite").flatten() {
        let Ok(files) = std::fs::read_dir(folder.path()) else { continue };
        let folder = folder.file_name().into_string().expect("UTF-8");
        let (_, after) = main.split_once(&format!("\nmod {folder} {{\n")).expect(&folder);
        let modules = after.split("\n}").next().unwrap_or_default();
        for file in files.flatten() {
            let file = file.file_name().into_string().expect("UTF-8");
            let Some(name) = file.strip_suffix(".rs") else { continue };
            assert!(modules.contains(&format!(" mod {name};")), "tests/suite/main.rs lacks {folder}/{file}");
        }
    }
}

#[test]
fn a_wait_goes_on_after_a_503() {
    let mut cluster = Cluster::with(2, |_, config| {
        steady::quick_elections(config);
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "1s".into();
    });
    let [asked, other] = &mut cluster.peers[..] else { unreachable!("two peers") };
    other.kill();
    let mut polls = 0;
    wait_for("a majority", PATIENCE, || {
        polls += 1;
        match polls {
            1 => drop(asked.json("POST", "/files/first")),
            2 => drop(ok(asked.ctl(&["mkdir", "second"]))),
            _ => {}
        }
        Ok(())
    });
    assert_eq!(polls, 3);
}

#[test]
fn an_unplugged_disk_is_released_by_other_mount_namespaces() {
    let tmp = tempfile::tempdir().expect("a folder");
    let Some(disk) = LoopDisk::new(&tmp.path().join("disk.img"), &tmp.path().join("disk"), 8) else { return };
    let mut other =
        Command::new("unshare").args(["-m", "cat"]).stdin(Stdio::piped()).spawn().expect("unshare");
    becomes("cat\n", || std::fs::read_to_string(format!("/proc/{}/comm", other.id())).expect("a process"));
    disk.unplug();
    disk.wait_released();
    assert!(other.try_wait().expect("a child").is_none(), "the namespace has ended by itself");
    other.wait().expect("the end of its input ends it");
}

#[test]
fn a_port_belongs_to_one_test_at_a_time() {
    let ours = free_port();
    // Use more threads than there are port groups, to check that a group is released when its thread ends,
    // and not before.
    for _ in 0..1_100 {
        let other = std::thread::spawn(free_port).join().expect("a port");
        assert_ne!(other, ours);
    }
}
