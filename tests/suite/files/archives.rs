//! ZIP archives, as `unzip`, Python's `zipfile`, 7-Zip, `bsdtar` and Java read them.

use crate::support;

use serde_json::{json, Value};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use support::cluster::{ok, Cluster};
use support::has;

const MEMBERS: &str = "import json, sys, zipfile
archive = zipfile.ZipFile(sys.argv[1])
assert archive.testzip() is None
print(json.dumps({member.filename: member.file_size for member in archive.infolist()}))";

const STREAMED_IN_JAVA: &str = r#"class Members {
    public static void main(String[] args) throws Exception {
        var archive = new java.util.zip.ZipInputStream(System.in);
        for (var member = archive.getNextEntry(); member != null; member = archive.getNextEntry()) {
            System.out.println(member.getName() + " " + archive.transferTo(java.io.OutputStream.nullOutputStream()));
        }
    }
}"#;

/// Reads an archive as a stream in Java, and returns a line for each member with its size.
fn members_in_java(archive: &Path) -> String {
    let program = archive.with_file_name("Members.java");
    std::fs::write(&program, STREAMED_IN_JAVA).expect("written");
    ok(Command::new("java")
        .arg(program)
        .stdin(File::open(archive).expect("an archive"))
        .output()
        .expect("java"))
}

fn has_readers() -> bool {
    has("unzip") && has("python3") && has("7zz") && has("bsdtar")
}

/// Downloads an archive, and calls `meanwhile` once the response has begun. Writes a sparse file, so that
/// gigabytes of zeros take no space.
fn download(cluster: &Cluster, path: &str, meanwhile: impl FnOnce()) -> PathBuf {
    let url = format!("{}{path}", cluster.peers[0].url());
    let mut response = ureq::get(&url).call().expect("an archive");
    assert_eq!(response.headers()["content-type"], "application/zip");
    let length = response.body().content_length().expect("a length");
    meanwhile();
    let target = cluster.path("download.zip");
    let (mut file, mut body) = (File::create(&target).expect("a file"), response.body_mut().as_reader());
    let (mut buffer, zeros) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    while let count @ 1.. = body.read(&mut buffer).expect("the whole archive") {
        match buffer[..count] == zeros[..count] {
            true => drop(file.seek(SeekFrom::Current(count as i64)).expect("skipped")),
            false => file.write_all(&buffer[..count]).expect("written"),
        }
    }
    assert_eq!(file.stream_position().expect("a position"), length);
    file.set_len(length).expect("its length");
    target
}

/// The members with their sizes, once four programs have verified the checksums without a warning.
fn members(archive: &Path) -> Value {
    let run = |program: &str, args: &[&str]| {
        ok(Command::new(program).args(args).arg(archive).output().expect(program))
    };
    assert!(run("unzip", &["-tq"]).starts_with("No errors detected"));
    let seven = run("7zz", &["t"]);
    assert!(seven.contains("Everything is Ok") && !seven.to_lowercase().contains("warning"), "{seven}");
    run("sh", &["-c", r#"cat "$0" | bsdtar -xOf - >/dev/null"#]);
    serde_json::from_str(&run("python3", &["-c", MEMBERS])).expect("JSON")
}

#[test]
fn a_folder_a_selection_and_a_link_download_as_zip() {
    if !has_readers() {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let long = "x".repeat(600_000);
    let files =
        [("März 🌻.txt", "sun"), ("in/long", &long), ("in/empty", ""), ("run", "#!"), ("a\\..\\up", "1")];
    let local = PathBuf::from(cluster.local("Fotos", &files));
    std::fs::create_dir(local.join("nothing")).expect("a folder");
    std::os::unix::fs::symlink("in/long", local.join("link")).expect("a link");
    let script = File::open(local.join("run")).expect("a file");
    script.set_permissions(std::fs::Permissions::from_mode(0o755)).expect("a mode");
    script.set_modified(UNIX_EPOCH + Duration::from_secs(1_700_000_001)).expect("a time");
    let cid = peer.does(&["add", "-Q", local.to_str().expect("UTF-8")]);
    let all = json!({
        "Fotos/": 0, "Fotos/a%5C..%5Cup": 1, "Fotos/März 🌻.txt": 3, "Fotos/in/": 0, "Fotos/in/empty": 0,
        "Fotos/in/long": 600_000, "Fotos/link": 7, "Fotos/nothing/": 0, "Fotos/run": 2,
    });
    let link = |request: &str| {
        format!("{}?format=zip", peer.json("POST", request)["path"].as_str().expect("a path"))
    };
    let by_cid =
        [format!("/ipfs/{cid}?format=zip&as=Fotos.zip"), link(&format!("/links?path={cid}&name=Fotos"))];
    peer.put("Fotos/.DS_Store", "left out");
    for path in by_cid.into_iter().chain([link("/links?file=Fotos"), "/files/Fotos?format=zip".into()]) {
        assert_eq!(members(&download(&cluster, &path, || ())), all, "{path}");
    }

    let (archive, out) = (cluster.path("download.zip"), cluster.path("out"));
    ok(Command::new("unzip")
        .env("LC_ALL", "C.UTF-8")
        .arg(&archive)
        .arg("-d")
        .arg(&out)
        .output()
        .expect("unzip"));
    assert_eq!(std::fs::read_to_string(out.join("Fotos/link")).expect("a link"), long);
    assert_eq!(std::fs::read_to_string(out.join("Fotos/März 🌻.txt")).expect("a file"), "sun");
    let script = std::fs::metadata(out.join("Fotos/run")).expect("a file");
    assert_eq!((script.mode() & 0o777, script.mtime()), (0o755, 1_700_000_001));

    let head = ureq::head(format!("{}/files/Fotos?format=zip", peer.url())).call().expect("a head");
    assert_eq!(head.headers()["content-length"], archive.metadata().expect("a file").len().to_string());
    assert!(head.headers()["content-disposition"]
        .as_bytes()
        .starts_with(b"attachment; filename=\"Fotos.zip\""));

    let some = download(&cluster, "/files/Fotos?format=zip&only=run&only=in/long", || ());
    assert_eq!(members(&some), json!({ "Fotos/": 0, "Fotos/in/long": 600_000, "Fotos/run": 2 }));

    // A name that is not valid UTF-8 must not be flagged as UTF-8.
    let old = PathBuf::from(cluster.local("old", &[("a", "")]));
    std::fs::rename(old.join("a"), old.join(std::ffi::OsStr::from_bytes(b"M\x81ll"))).expect("renamed");
    peer.does(&["add", old.to_str().expect("UTF-8")]);
    assert_eq!(
        members(&download(&cluster, "/files/old?format=zip", || ())),
        json!({ "old/": 0, "old/Müll": 0 })
    );
}

#[test]
fn names_stay_distinct_and_are_made_portable_on_request() {
    if !has_readers() {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = peer.does(&[
        "add",
        "-Q",
        &cluster.local("top", &[("a\\b", "1"), ("a%5Cb", "22"), ("12:30?", "333")]),
    ]);
    let link = peer.json("POST", &format!("/links?path={cid}&name=top"))["path"].take();
    for path in ["/files/top", link.as_str().expect("a path")] {
        for (query, name) in [("", "top/12:30?"), ("&names=portable", "top/12%3A30%3F")] {
            let members = members(&download(&cluster, &format!("{path}?format=zip{query}"), || ()));
            assert_eq!(members, json!({ "top/": 0, "top/a%5Cb": 1, "top/a%255Cb": 2, name: 3 }));
        }
    }
    assert_eq!(peer.request("GET", "/files/top?format=zip&names=dos").expect("an answer").0, 400);
}

#[test]
#[ignore = "slow: needs Java, which the gate does not install"]
fn java_reads_an_archive_from_a_stream() {
    if !has("javac") {
        return;
    }
    let cluster = Cluster::of(1);
    // Around the sizes at which a deflate block ends.
    let files = [0, 1, 65_535, 65_536, 131_070, 600_000].map(|size| (format!("{size:06}"), "x".repeat(size)));
    let local = cluster.local("top", &files.each_ref().map(|(name, content)| (&**name, &**content)));
    cluster.peers[0].does(&["add", &local]);
    let lines = String::from_iter(files.map(|(name, content)| format!("top/{name} {}\n", content.len())));
    assert_eq!(
        members_in_java(&download(&cluster, "/files/top?format=zip", || ())),
        format!("top/ 0\n{lines}")
    );
}

#[test]
#[ignore = "slow: more than 4 GiB"]
fn an_archive_beyond_four_gibibytes_is_as_the_folder_was_when_it_began() {
    if !has_readers() {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let local = cluster.local("big", &[("a", "first"), ("z", "last")]);
    let size: u64 = (4 << 30) + 3;
    File::create(Path::new(&local).join("m"))
        .and_then(|file| file.write_all_at(b"end", size - 3))
        .expect("a file");
    peer.does(&["add", &local]);
    let archive = download(&cluster, "/files/big?format=zip", || {
        peer.put("big/z", "much longer now");
        peer.put("big/y", "new");
    });
    assert_eq!(members(&archive), json!({ "big/": 0, "big/a": 5, "big/m": size, "big/z": 4 }));
    if has("javac") {
        assert_eq!(members_in_java(&archive), format!("big/ 0\nbig/a 5\nbig/m {size}\nbig/z 4\n"));
    }
}

#[test]
#[ignore = "slow: more than 65,535 files"]
fn an_archive_can_have_more_members_than_sixteen_bits_count() {
    if !has_readers() {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let names: Vec<String> = (0..1_023).map(|n| n.to_string()).collect();
    let files: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "x")).collect();
    cluster.local("many/0", &files);
    peer.does(&["add", &cluster.local("many", &[])]);
    for n in 1..64 {
        peer.does(&["cp", "many/0", &format!("many/{n}")]);
    }
    let members = members(&download(&cluster, "/files/many?format=zip", || ()));
    assert_eq!(members.as_object().map(serde_json::Map::len), Some(1 + 64 * 1_024));
    assert_eq!(members["many/63/1022"], 1);
}
