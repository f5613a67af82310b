//! Two sites, and a folder that stands for the stick between them.

use super::cluster::{Cluster, Peer};
use super::damage::files_below;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The harbour offers `Charts`, and the boat mirrors it.
pub struct Sites {
    pub harbour: Cluster,
    pub boat: Cluster,
    pub stick: String,
    pub name: String,
}

impl Sites {
    pub fn new(files: &[(&str, &str)]) -> Sites {
        Sites::of(Cluster::of(1), Cluster::of(1), files)
    }

    /// The first version is on the stick.
    pub fn of(harbour: Cluster, boat: Cluster, files: &[(&str, &str)]) -> Sites {
        let (source, stick) = (&harbour.peers[0], harbour.local("stick", &[("mine.car", "not ours")]));
        source.does(&["add", "-r", &harbour.local("Charts", files)]);
        let name = source.does(&["mirror", "offer", "Charts"]);
        source.does(&["mirror", "sync", "--assign", "Charts", &stick]);
        boat.peers[0].does(&["mirror", "add", "Charts", "--name", &name, "--limit", "100MB"]);
        Sites { harbour, boat, stick, name }
    }

    pub fn boards(&self) -> (&Peer, &Peer) {
        (&self.harbour.peers[0], &self.boat.peers[0])
    }

    /// Returns the outcome on the boat.
    pub fn trip(&self) -> String {
        let (harbour, boat) = self.boards();
        assert_eq!(harbour.sync(&self.stick), "written");
        boat.sync(&self.stick)
    }

    pub fn parts(&self) -> Vec<PathBuf> {
        parts_on(&self.stick)
    }

    pub fn carried(&self) -> u64 {
        self.parts().iter().map(|part| part.metadata().expect("readable").len()).sum()
    }

    pub fn copy_stick(&self, name: &str) -> String {
        let copy = format!("{}-{name}", self.stick);
        assert!(std::process::Command::new("cp")
            .args(["-r", &self.stick, &copy])
            .status()
            .expect("readable")
            .success());
        copy
    }

    #[track_caller]
    pub fn assert_equal(&self) {
        let (harbour, boat) = self.boards();
        assert_eq!(boat.tree_of("Charts"), harbour.tree_of("Charts"));
    }
}

pub fn parts_on(stick: &str) -> Vec<PathBuf> {
    let mut parts = files_below(&PathBuf::from(stick).join("pinfold-mirrors"));
    parts.retain(|file| file.extension().is_some_and(|ending| ending == "car"));
    parts.sort();
    parts
}

impl Peer {
    /// The outcomes of `mirror sync`, with the message of a failure.
    pub fn sync(&self, stick: &str) -> String {
        self.sync_with(&[stick])
    }

    pub fn sync_with(&self, args: &[&str]) -> String {
        let (code, report) = self.report(&[&["mirror", "sync"], args].concat());
        let told = |folder: &Value| match folder["outcome"].as_str().expect("readable") {
            "failed" => format!("failed: {}", folder["message"]),
            other => other.to_owned(),
        };
        let all = Vec::from_iter(
            report["folders"].as_array().unwrap_or_else(|| panic!("{report}")).iter().map(told),
        )
        .join(" ");
        assert_eq!(code, i32::from(all.contains("failed")), "{report}");
        all
    }

    /// The status of the first mirror.
    pub fn mirror(&self) -> Value {
        self.json("GET", "/mirrors?consistency=strong")["mirrors"][0].take()
    }

    /// By path, the time of each entry, and a hash of the bytes of each file.
    pub fn tree_of(&self, folder: &str) -> BTreeMap<String, (u64, String)> {
        let answer = super::http::send(
            self.rest(),
            "GET",
            &format!("/files/{folder}?format=tar&consistency=strong"),
            &[],
            None,
        )
        .expect("readable");
        assert_eq!(answer.status, 200, "{}", answer.text());
        let describe = |entry: std::io::Result<tar::Entry<'_, _>>| {
            let (mut entry, mut content) = (entry.expect("readable"), Vec::new());
            std::io::copy(&mut entry, &mut content).expect("readable");
            let path = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches(folder).to_owned();
            (
                path,
                (
                    entry.header().mtime().expect("readable"),
                    pinfold_base::tls::fingerprint(&content)[..11].to_owned(),
                ),
            )
        };
        tar::Archive::new(&answer.body[..]).entries().expect("readable").map(describe).collect()
    }
}
