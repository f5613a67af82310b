//! Newer packages than those in the image, and a repository that serves them.

use crate::lan::{Lan, OWN_ADDRESS};
use crate::machine::Machine;
use crate::{built, sh};
use std::path::PathBuf;
use std::sync::Arc;

/// Rebuilds one of the image's packages with a higher Debian revision, after running the shell command
/// `change` on its files.
pub fn revised(lan: &Lan, package: &str, revision: usize, change: &str) -> PathBuf {
    let original = built(&format!("{package}_{}-1_amd64.deb", pinfold_base::VERSION));
    let new = lan.file(&format!("{package}_{revision}_amd64.deb"));
    let script = format!(
        "dpkg-deb -R \"$1\" \"$2.d\"; (cd \"$2.d\"; sed -i '/^Version:/s/-1$/-{revision}/' DEBIAN/control; {change})
        dpkg-deb -Zgzip -z1 -b \"$2.d\" \"$2\"; rm -r \"$2.d\""
    );
    sh(&script, &[&original, &new]);
    new
}

impl Machine<'_> {
    pub fn upload(&self, package: &std::path::Path) -> Result<String, String> {
        self.api("/machine/package", &["--data-binary", &format!("@{}", package.display())])
    }

    /// The Debian revision of a package in the running system.
    pub fn revision(&self, package: &str) -> Result<usize, String> {
        let version = self.try_ssh(&format!("dpkg-query --show --showformat '${{Version}}' {package}"))?;
        version.rsplit('-').next().and_then(|revision| revision.parse().ok()).ok_or(version)
    }
}

/// A signed repository, served on the test's own address.
pub struct Repository {
    pub url: String,
    pub key: PathBuf,
    server: Arc<tiny_http::Server>,
}

impl Repository {
    pub fn of(lan: &Lan, name: &str, package: &std::path::Path) -> Repository {
        let folder = lan.file(name);
        let script = "export GNUPGHOME=\"$1.keys\"; mkdir -m 700 \"$GNUPGHOME\"
            gpg --batch --quiet --passphrase '' --faked-system-time 20250101T000000 --quick-generate-key test@invalid ed25519 sign never
            \"$2/packaging/apt/make-repo\" --key test@invalid \"$1\" \"$3\"; gpgconf --kill all";
        sh(script, &[&folder, &env!("CARGO_MANIFEST_DIR"), &package]);
        let server = Arc::new(tiny_http::Server::http((OWN_ADDRESS, 0)).expect("a port"));
        let repository = Repository {
            url: format!("http://{}", server.server_addr()),
            key: folder.join("pinfold.gpg"),
            server: server.clone(),
        };
        std::thread::spawn(move || {
            for request in server.incoming_requests() {
                let path =
                    pinfold_base::input::percent::decode(request.url().as_bytes(), false).expect("a path");
                let _ = match std::fs::File::open(
                    folder.join(String::from_utf8_lossy(&path).trim_start_matches('/')),
                ) {
                    Ok(file) => request.respond(tiny_http::Response::from_file(file)),
                    Err(_) => request.respond(tiny_http::Response::empty(404)),
                };
            }
        });
        repository
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.server.unblock();
    }
}
