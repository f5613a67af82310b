//! The pinset as a text file: export, backup, import.
//!
//! One compact JSON object per line, as ipfs-cluster writes it, so that either program reads the other's
//! files. [`import()`] does the reading. Both directions hold only one pin in memory at a time.

mod import;
mod leaks;
mod rotation;
mod stop_lists;

pub use import::{import, import_all, read_object, ImportOptions, ImportReport, PinImport, MAX_FAULTS};
pub use leaks::LeakDetector;
pub use rotation::BackupRotation;
pub use stop_lists::backup_if_changed;

use super::codec::{MAX_ALLOCATIONS, MAX_METADATA_BYTES};
use super::tree::transfer::pin_in;
use super::tree::Viewer;
use super::PinReader;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::input::pins::MAX_ENTRY;
use std::io::Write;

pub const KEEP_BACKUPS: usize = 5;
/// Older lists may take one part in so many of the free space, which the databases need more.
const FREE_SPACE_PART: u64 = 4;
/// The import's size limit must allow a maximal pin, including JSON escapes.
const _: () = assert!(6 * MAX_METADATA_BYTES + 64 * MAX_ALLOCATIONS + (512 << 10) <= MAX_ENTRY);

/// Writes all pins, one per line, together with the file tree. Returns the number of pins.
pub fn export(state: &PinReader, out: &mut dyn Write) -> Result<u64> {
    let (mut count, mut last) = (0, Vec::new());
    for line in state.tree().export(Viewer::Board) {
        let line = line?;
        out.write_all(&line).context("writing the export")?;
        count += u64::from(pin_in(&line) != pin_in(&last));
        last = line;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::stop_lists::BESIDE_BACKUPS;
    use super::*;
    use crate::seed::seed;
    use crate::store::memory::MemoryState;
    use crate::{version, Applied, Pin, PinMode, PinRequest, PinType};
    use pinfold_base::space::VolumeSpace;
    use pinfold_base::types::json;
    use raft::eraftpb::ConfState;
    use std::path::PathBuf;
    use std::sync::Arc;

    const CID: &str = "QmegC4srqQjb99iuoL7fzcUeXG6TYPeXUsW2WXEbpmVa7o";

    fn read(text: &str) -> Result<Vec<Pin>> {
        import_all(text.as_bytes(), ImportOptions::default())
    }

    fn state_of(pins: Vec<Pin>) -> PinReader {
        let store = MemoryState::new();
        let at = Applied { index: 1, term: 1 };
        seed(&store, pins.into_iter().map(Ok), &[], &ConfState::default(), version::SPOKEN, at)
            .expect("seed");
        PinReader::new(Arc::new(store))
    }

    #[test]
    fn a_recorded_export_round_trips_byte_for_byte() {
        let recorded = include_str!("../../tests/golden/state-export.ndjson");
        let pins = read(recorded).expect("import");
        let mut out = Vec::new();
        assert_eq!(export(&state_of(pins), &mut out).expect("export"), 3);
        // The recording is in the order of a Go map, ours in the order of the keys.
        let mut lines: Vec<&str> = recorded.lines().collect();
        lines.sort_unstable_by_key(|line| line.split("\"cid\":").nth(1));
        let out = String::from_utf8(out).expect("text");
        assert_eq!(out.lines().collect::<Vec<_>>(), lines);
        assert!(out.ends_with("}\n"));
    }

    #[test]
    fn requests_come_back_with_their_pins() {
        let created = pinfold_base::clock::Timestamp { secs: 1_700_000_000, nanos: 5 };
        let replaced = pinfold_base::clock::Timestamp { secs: 1_800_000_000, nanos: 7 };
        let request = |id| PinRequest {
            id,
            name: "n".into(),
            metadata: [("k".into(), "v".into())].into(),
            created,
            replaced,
        };
        let pin = Pin {
            requests: vec![request(1), request(u64::MAX)],
            only_requested: true,
            ..read(&format!("{{\"cid\":\"{CID}\"}}")).expect("a pin").remove(0)
        };
        let mut out = Vec::new();
        export(&state_of(vec![pin.clone()]), &mut out).expect("export");
        assert_eq!(read(&String::from_utf8(out).expect("text")).expect("import"), [pin]);
    }

    #[test]
    fn files_of_every_age_are_read() {
        let minimal = format!("\n{{\n  \"cid\": \"{CID}\",\n  \"name\": \"n\",\n  \"allocations\": null,\n  \"replication_factor\": 2\n}}\n\n");
        let pin = read(&minimal).expect("minimal").remove(0);
        assert_eq!((pin.replication_min, pin.replication_max, pin.mode), (2, 2, PinMode::Recursive));
        assert_eq!((pin.name.as_str(), pin.kind), ("n", PinType::Data));

        let old = format!("{{\"cid\":{{\"/\":\"{CID}\"}},\"type\":2,\"max_depth\":0,\"reference\":null,\"unknown\":[1]}}{{\"cid\":\"{CID}\",\"type\":16}}");
        let pins = read(&old).expect("0.10 to 0.14");
        assert_eq!((pins[0].kind, pins[0].mode), (PinType::Data, PinMode::Direct));
        assert_eq!(pins[1].kind, PinType::Shard);
        assert_eq!((pins[0].replication_min, pins[0].replication_max), (-1, -1), "the default");
        let shard = format!("{{\"cid\":\"{CID}\",\"type\":\"shard-pin\",\"max_depth\":1}}");
        assert_eq!(read(&shard).expect("a shard").remove(0).to_json().max_depth, 1);

        let options =
            ImportOptions { replication_max: Some(5), default_replication: (2, 3), ..Default::default() };
        let pin = import_all(old.as_bytes(), options).expect("options").remove(0);
        assert_eq!((pin.replication_min, pin.replication_max), (2, 5));
    }

    #[test]
    fn what_is_not_a_pin_is_named_by_number_and_line() {
        let good = format!("{{\"cid\":\"{CID}\"}}\n");
        for (bad, why) in [
            ("{\"name\":\"x\"}", "missing field `cid`"),
            ("{\"cid\":\"nonsense\"}", "is not a CID"),
            ("[1]", "expected a pin, not \"1\""),
            ("{\"cid\":", "the file was cut off"),
            ("garbage", "\"garbage\" is not a CID"),
            (&format!("{{\"cid\":\"{CID}\",\"type\":3}}"), "type 3"),
            (&format!("{{\"cid\":\"{CID}\",\"allocations\":[\"me\"]}}"), "is not a peer id"),
            (&format!("{{\"cid\":\"{CID}\",\"name\":\"{}\"}}", "x".repeat(5_000)), "but the limit is 4096"),
        ] {
            let error = read(&format!("{good}{good}{bad}")).expect_err(bad);
            assert_eq!(error.kind(), pinfold_base::Kind::Invalid, "{bad}");
            assert!(error.message().starts_with("object 3 of the import (line 3) is not a pin"), "{error}");
            assert!(error.message().contains(why), "{error}");
        }
        let endless = std::io::Read::chain(&b"{\"cid\":\""[..], std::io::repeat(b'x'));
        let error = import_all(endless, ImportOptions::default()).expect_err("endless");
        assert!(error.message().contains("longer than"), "{error}");
    }

    #[test]
    fn html_is_escaped_as_go_does() {
        let text = json::to_vec("a<b>&\u{2028}é\"").expect("json");
        assert_eq!(text, "\"a\\u003cb\\u003e\\u0026\\u2028é\\\"\"\n".as_bytes());
    }

    #[test]
    fn backups_are_numbered_and_five_are_kept() {
        let dir = tempfile::tempdir().expect("tempdir");
        let (marker, dir) = (dir.path().join("marker"), dir.path().join("backups"));
        let pins = state_of(read(&format!("{{\"cid\":\"{CID}\"}}")).expect("pin"));
        for n in 1..=7 {
            backup_if_changed(pins.tree().0, 1, &dir, &marker).expect("backup");
            std::fs::remove_file(&marker).expect("a marker");
            assert_eq!(
                BackupRotation::of(&dir).expect("a folder").newest(),
                Some(dir.join(format!("pinset-{n:06}.ndjson")))
            );
        }
        let mut left: Vec<_> = std::fs::read_dir(&dir)
            .expect("ls")
            .map(|e| e.expect("entry").file_name().into_string().expect("text"))
            .collect();
        left.retain(|name| name != ".cluster");
        left.sort();
        let expected: Vec<_> = (3..=7).map(|n| format!("pinset-{n:06}.ndjson")).collect();
        assert_eq!(left, expected);
        let again =
            import_all(std::fs::File::open(dir.join(&left[4])).expect("open"), ImportOptions::default());
        assert_eq!(again.expect("import").len(), 1);
    }

    #[test]
    fn an_unchanged_state_is_exported_again_only_if_its_backup_was_cut() {
        let folder = tempfile::tempdir().expect("a folder");
        let (dir, pin) = (folder.path().join("backups"), read(CID).expect("a pin"));
        let backups_after = |pins: &[Pin]| {
            backup_if_changed(state_of(pins.to_vec()).tree().0, 1, &dir, &folder.path().join("marker"))
                .expect("exported");
            BackupRotation::of(&dir).expect("a folder").all().count()
        };
        assert_eq!([&[][..], &[], &pin, &pin].map(backups_after), [1, 1, 2, 2]);
        std::fs::write(dir.join(BackupRotation::name_of(2)), "").expect("cut");
        assert_eq!(backups_after(&pin), 3);
    }

    #[test]
    fn stops_spare_the_lists_of_a_former_cluster_and_the_last_one_with_pins() {
        let folder = tempfile::tempdir().expect("a folder");
        let (dir, marker) = (folder.path().join("backups"), folder.path().join("marker"));
        let numbers_after = |stops: usize, cluster: u64, pins: &str| {
            for _ in 0..stops {
                let state = state_of(read(pins).expect("pins")).tree().0;
                backup_if_changed(state, cluster, &dir, &marker).expect("exported");
                std::fs::remove_file(&marker).expect("a marker");
            }
            let number = |list: PathBuf| BackupRotation::number_of(list.file_name()?.to_str()?);
            Vec::from_iter(BackupRotation::of(&dir).expect("a folder").all().filter_map(number))
        };
        assert_eq!(numbers_after(2, 1, CID), [1, 2]);
        assert_eq!(numbers_after(6, 1, ""), [2, 4, 5, 6, 7, 8]);
        assert_eq!(numbers_after(6, 2, CID), [2, 4, 5, 6, 7, 8, 10, 11, 12, 13, 14]);
        // As after an upgrade from a release that wrote no note.
        std::fs::remove_file(dir.join(".cluster")).expect("a note");
        std::fs::write(&marker, "0.30.0").expect("a marker");
        assert_eq!(numbers_after(1, 2, CID), [11, 12, 13, 14, 15]);
        // A link to itself can be neither read nor examined.
        std::fs::remove_file(dir.join(".cluster")).expect("a note");
        std::os::unix::fs::symlink(".cluster", dir.join(".cluster")).expect("a link");
        std::fs::write(&marker, "0.31.0").expect("a marker");
        assert_eq!(numbers_after(1, 3, CID), [11, 12, 13, 14, 15, 16]);
    }

    #[test]
    fn the_lists_of_stops_spare_backups_and_free_space() {
        let folder = tempfile::tempdir().expect("a folder");
        let (dir, marker) = (folder.path().join("backups"), folder.path().join("marker"));
        let lists_after_stop = || {
            backup_if_changed(state_of(read(CID).expect("a pin")).tree().0, 1, &dir, &marker)
                .expect("exported");
            std::fs::remove_file(&marker).expect("a marker");
            Vec::from_iter(BackupRotation::of(&dir).expect("a folder").all())
        };
        assert_eq!([(); 3].map(|()| lists_after_stop().len()), [1, 2, 3]);
        let free = VolumeSpace::at(&dir).expect("a disk").free;
        let second = std::fs::File::create(dir.join(BackupRotation::name_of(2))).expect("a list");
        second.set_len(free / 2).expect("a sparse file");
        let lists = lists_after_stop();
        assert_eq!(lists, [3, 4].map(|number| dir.join(BackupRotation::name_of(number))));
        std::fs::write(dir.join("manifest-000004.json"), "{}").expect("a manifest");
        assert_eq!(lists_after_stop(), lists);
        assert!(dir.join(BESIDE_BACKUPS).join(BackupRotation::name_of(1)).exists());
    }
}
