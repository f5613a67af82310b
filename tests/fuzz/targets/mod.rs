//! What strangers, broken peers and damaged disks may hand to pinfold, as functions of bytes.
//!
//! Each [`Target`] takes any bytes whatever, gives them to the code that ships exactly where untrusted bytes enter it, and
//! checks more than that nothing panics: what was read is written and read again and must be the same; what arrives in
//! pieces must mean what it means in one; limits must hold; nothing wrong may be served. A failed check is a panic.
//!
//! The same functions run in two ways: behind libFuzzer (`tests/fuzz/run`, which compiles this crate with
//! `--cfg fuzzing`), and over the corpus in `tests/fuzz/corpus` with every `cargo test` ([`replay`]). This module is
//! compiled for these two and is in no release. Targets that need what is private to a crate are modules of that crate
//! (`mod fuzz` there), so that nothing is made public for their sake; their text stands here all the same.

mod cluster;
mod content;
mod lists;
mod names;
mod raft_driver;
mod raft_frames;
#[cfg(test)]
mod replay;
mod seeds;
mod state;

pub use seeds::seeds;

/// One place where untrusted bytes enter.
pub struct Target {
    /// Its name: of its corpus, too.
    pub name: &'static str,
    /// Gives it an input and checks what must hold.
    pub run: fn(&[u8]),
    /// Longest input that is tried, bytes.
    pub max_len: usize,
    /// Bytes that any input may make the process hold.
    pub memory: usize,
    /// … and so many more for each byte of it.
    pub per_byte: usize,
}

impl Target {
    const fn new(name: &'static str, run: fn(&[u8])) -> Self {
        Target { name, run, max_len: 4 << 10, memory: 1 << 20, per_byte: 64 }
    }

    const fn up_to(self, max_len: usize) -> Self {
        Target { max_len, ..self }
    }

    const fn holding(self, memory: usize) -> Self {
        Target { memory, ..self }
    }

    /// The bytes that an input of this length may make the process hold.
    pub fn allowed(&self, length: usize) -> usize {
        self.memory + self.per_byte * length
    }
}

pub const TARGETS: &[Target] = &[
    // Between peers of a cluster.
    Target::new("rpc_frames", pinfold_net::rpc::fuzz::frames).holding(2 << 20),
    Target::new("cluster_calls", cluster::messages).holding(4 << 20),
    Target::new("raft_frames", raft_frames::frames),
    Target::new("raft_driver", raft_driver::driver).holding(16 << 20).up_to(1 << 10),
    Target::new("snapshot", state::snapshot).holding(4 << 20),
    Target::new("founding", cluster::founding).holding(4 << 20),
    Target::new("calls", crate::daemon::run::fuzz::calls).holding(32 << 20),
    // What a disk or a log gives back.
    Target::new("records", state::records).holding(4 << 20),
    Target::new("commands", state::commands).holding(8 << 20),
    Target::new("log_entries", pinfold_state::store::lmdb::log::fuzz::entries),
    Target::new("segments", content::segments).holding(32 << 20),
    // Files that people write or copy.
    Target::new("config", pinfold_config::fuzz::config).holding(8 << 20),
    Target::new("identity", pinfold_config::fuzz::identity),
    Target::new("import", state::import).holding(4 << 20),
    Target::new("lists", lists::lists).holding(4 << 20),
    // What clients send and type.
    Target::new("rest", crate::daemon::run::fuzz::rest).holding(32 << 20),
    Target::new("proxy", crate::daemon::run::fuzz::proxy).holding(32 << 20),
    Target::new("drive", crate::daemon::run::fuzz::drive).holding(32 << 20),
    Target::new("query", names::query),
    Target::new("names", names::names),
    Target::new("multipart", names::multipart),
    Target::new("tokens", pinfold_api::http::auth::fuzz::tokens),
    Target::new("arguments", crate::cli::fuzz::arguments).holding(2 << 20),
    Target::new("node_calls", pinfold_api::proxy::node::call::fuzz::calls),
    // Content.
    Target::new("car", content::car).holding(4 << 20),
    Target::new("unixfs", content::unixfs).holding(16 << 20),
    Target::new("ipld", content::ipld),
    Target::new("bitswap", pinfold_ipfs::embedded::bitswap::fuzz::messages).holding(2 << 20),
    Target::new("tar", crate::cli::get::fuzz::unpack).holding(2 << 20).up_to(8 << 10),
    Target::new("strangers", pinfold_ipfs::public::fuzz::answers).holding(4 << 20),
    Target::new("kubo", content::kubo).holding(8 << 20),
];
