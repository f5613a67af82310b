//! TLS for the served APIs: rustls over futures, from two PEM files, reloaded when they change.
//!
//! TLS 1.2 and 1.3 only, HTTP/1.1 by ALPN. Programs that renew certificates do not notify us, so we poll the
//! files' mtime, size and inode: on a handshake (at most every [`MIN_CHECK_INTERVAL`]), and every
//! [`POLL_INTERVAL`] regardless. New files apply to new connections only. If they fail to load, the old pair
//! stays in use. That is logged once, and only after [`SETTLE_TIME`], because the two files are never
//! replaced at the same moment.
//!
//! A certificate that has expired, is about to, or is not yet valid is reported in the log at startup and
//! daily. It is still served, so that clients that skip verification keep working.
//!
//! It must never: log anything of a key, or stop serving because a file changed.

use futures_rustls::rustls::crypto::ring;
use futures_rustls::rustls::pki_types::pem::PemObject;
use futures_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use futures_rustls::rustls::server::ResolvesServerCert;
use futures_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use futures_rustls::rustls::{self, ServerConfig};
use futures_rustls::TlsAcceptor;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::text;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::tls::{has_aes, provider, Validity};
use pinfold_config::PeerFolder;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Largest certificate or key file that is read, bytes.
const MAX_PEM: u64 = 1 << 20;
/// Shortest time between two checks of the files, however many handshakes there are.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the background check, which runs even without handshakes.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);
/// How long changed files may fail to load before a warning is logged.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Wall-clock seconds between warnings about the certificate's validity period.
const WARNING_INTERVAL_SECS: i64 = 24 * 3600;

/// A certificate and its key, as two files. Clones share their state.
#[derive(Clone)]
pub struct TlsFiles {
    inner: Arc<Inner>,
}

struct Inner {
    /// The API's name for the log, such as `REST API`.
    what: String,
    certificate: PathBuf,
    key: PathBuf,
    state: Mutex<State>,
}

struct State {
    serving: LoadedCertificate,
    last_check: Instant,
    /// Files that fail to load: their stamps, when they first failed, and whether that was logged.
    bad: Option<(FileStamps, Instant, bool)>,
    /// Wall-clock time of the last warning about the validity period.
    last_warning: Option<i64>,
}

#[derive(Clone)]
struct LoadedCertificate {
    stamps: FileStamps,
    config: Arc<ServerConfig>,
    validity: Validity,
}

/// Metadata for detecting that a file has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    modified: (i64, i64),
    size: u64,
    inode: (u64, u64),
}

/// Stamps of the certificate and the key; `None` for a missing file.
type FileStamps = [Option<FileStamp>; 2];

impl std::fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("certificate", &self.inner.certificate).finish_non_exhaustive()
    }
}

impl TlsFiles {
    /// [`TlsFiles::open`] for the files that a section of the configuration names; `None` when it names none.
    #[boxed]
    pub async fn of(
        what: &str,
        folder: &PeerFolder,
        certificate: &str,
        key: &str,
    ) -> Result<Option<TlsFiles>> {
        match folder.file(certificate).zip(folder.file(key)) {
            Some((certificate, key)) => TlsFiles::open(what, &certificate, &key).await.map(Some),
            None => Ok(None),
        }
    }

    /// Loads the pair for the API named `what`, warns of problems, and starts watching the files.
    #[boxed]
    pub async fn open(what: &str, certificate: &Path, key: &Path) -> Result<TlsFiles> {
        let (what, certificate, key) = (what.to_owned(), certificate.to_owned(), key.to_owned());
        let tls = runtime::unblock(move || {
            let serving = load(&certificate, &key)?;
            let state = State { serving, last_check: Instant::now(), bad: None, last_warning: None };
            let inner = Inner { what, certificate, key, state: Mutex::new(state) };
            inner.warn_of_validity(Timestamp::now());
            inner.warn_of_readers();
            Ok::<_, Error>(TlsFiles { inner: Arc::new(inner) })
        })
        .await?;
        runtime::spawn(follow(Arc::downgrade(&tls.inner))).detach();
        Ok(tls)
    }

    /// The acceptor for the next handshake, after checking the files if that is due.
    #[boxed]
    pub async fn acceptor(&self) -> TlsAcceptor {
        let due = self.inner.state.lock().last_check.elapsed() >= MIN_CHECK_INTERVAL;
        if due {
            let inner = self.inner.clone();
            runtime::unblock(move || inner.reload_if_changed()).await;
        }
        TlsAcceptor::from(self.inner.state.lock().serving.config.clone())
    }
}

/// Polls the files for as long as they are in use.
async fn follow(inner: Weak<Inner>) {
    loop {
        runtime::sleep(POLL_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        runtime::unblock(move || inner.reload_if_changed()).await;
    }
}

impl Inner {
    /// Loads the files if they changed. Blocks.
    fn reload_if_changed(&self) {
        let stamps = [stamp(&self.certificate), stamp(&self.key)];
        {
            let mut state = self.state.lock();
            state.last_check = Instant::now();
            if stamps == state.serving.stamps {
                state.bad = None;
                drop(state);
                return self.warn_of_validity(Timestamp::now());
            }
            if matches!(state.bad, Some((bad, _, true)) if bad == stamps) {
                return;
            }
        }
        match load(&self.certificate, &self.key) {
            Ok(loaded) => {
                log::info!("{}: now using the changed certificate {}", self.what, self.certificate.display());
                let mut state = self.state.lock();
                (state.serving, state.bad, state.last_warning) = (loaded, None, None);
            }
            Err(error) => self.keep_old(stamps, &error),
        }
        self.warn_of_validity(Timestamp::now());
    }

    fn keep_old(&self, stamps: FileStamps, error: &Error) {
        let mut state = self.state.lock();
        let since = match state.bad {
            Some((bad, since, _)) if bad == stamps => since,
            _ => Instant::now(),
        };
        let should_warn = since.elapsed() >= SETTLE_TIME;
        state.bad = Some((stamps, since, should_warn));
        drop(state);
        if should_warn {
            log::warn!("{}: cannot use the changed certificate, keeping the old one: {error}", self.what);
        }
    }

    /// Warns if other users can read the key.
    fn warn_of_readers(&self) {
        let key = self.key.display();
        if std::fs::metadata(&self.key).is_ok_and(|meta| meta.mode() & 0o077 != 0) {
            log::warn!(
                "{}: {key} is a private key, but other users can read it; fix that with: chmod 600 {key}",
                self.what
            );
        }
    }

    /// Warns, at most daily, if the certificate has expired, is about to, or is not yet valid.
    fn warn_of_validity(&self, now: Timestamp) {
        let mut state = self.state.lock();
        if state.last_warning.is_some_and(|at| (now.secs - at).abs() < WARNING_INTERVAL_SECS) {
            return;
        }
        if let Some(complaint) = state.serving.validity.complaint(now) {
            state.last_warning = Some(now.secs);
            drop(state);
            log::warn!("{}: the certificate {} {complaint}", self.what, self.certificate.display());
        }
    }
}

fn stamp(path: &Path) -> Option<FileStamp> {
    let meta = std::fs::metadata(path).ok()?;
    Some(FileStamp {
        modified: (meta.mtime(), meta.mtime_nsec()),
        size: meta.len(),
        inode: (meta.dev(), meta.ino()),
    })
}

/// Loads a pair as the server would, and returns the certificate's validity period.
pub fn inspect(certificate: &Path, key: &Path) -> Result<Validity> {
    load(certificate, key).map(|loaded| loaded.validity)
}

/// Checks that a pair would load at startup.
pub fn check(certificate: &Path, key: &Path) -> Result<()> {
    load(certificate, key).map(drop)
}

fn load(certificate: &Path, key: &Path) -> Result<LoadedCertificate> {
    // Stamp before reading, so that a concurrent change triggers another reload.
    let stamps = [stamp(certificate), stamp(key)];
    let read = || {
        let (chain, validity) = chain(certificate)?;
        Ok(LoadedCertificate { stamps, config: Arc::new(config(chain, certificate, key)?), validity })
    };
    read().map_err(|e: Error| e.context("error loading TLS certificate/key"))
}

fn chain(certificate: &Path) -> Result<(Vec<CertificateDer<'static>>, Validity)> {
    let shown = certificate.display();
    let chain = CertificateDer::pem_slice_iter(&read(certificate)?)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| Error::invalid(format!("{shown} is not a PEM certificate: {e}")))?;
    let Some(first) = chain.first() else {
        return Err(Error::invalid(format!("{shown} contains no PEM certificate")));
    };
    let validity = Validity::read(first).map_err(|e| e.context(shown))?;
    Ok((chain, validity))
}

fn config(chain: Vec<CertificateDer<'static>>, certificate: &Path, key: &Path) -> Result<ServerConfig> {
    let secret = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|_| {
        Error::invalid(format!(
            "{} contains no usable private key in PEM format (is it the certificate, or encrypted?)",
            key.display()
        ))
    })?;
    let (shown, secret_file) = (certificate.display(), key.display());
    serving(chain, secret)
        .map_err(|e| match e {
            rustls::Error::InconsistentKeys(_) => Error::invalid(format!(
                "{secret_file} is not the private key of the certificate {shown}; give two files that belong together"
            )),
            e => Error::invalid(format!("cannot use {shown} and {secret_file}: {e}")),
        })
}

pub fn serving(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    choosing(Arc::new(SingleCertAndKey::from(certified(chain, key)?)))
}

/// Checks that the key belongs to the first certificate.
pub(crate) fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    CertifiedKey::from_der(chain, key, &ring::default_provider())
}

/// The same as [`serving`], with a certificate that depends on the client.
pub(crate) fn choosing(certificates: Arc<dyn ResolvesServerCert>) -> Result<ServerConfig, rustls::Error> {
    server_config(certificates, has_aes())
}

fn server_config(
    certificates: Arc<dyn ResolvesServerCert>,
    has_aes: bool,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(provider(has_aes)));
    let mut config =
        builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_cert_resolver(certificates);
    // Laptops and phones ask for AES first, which would make the board the bottleneck.
    config.ignore_client_order = !has_aes;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let io = |e: &std::io::Error| Error::from_io(path.display(), e);
    let length = std::fs::metadata(path).map_err(|e| io(&e))?.len();
    if length > MAX_PEM {
        return Err(Error::invalid(format!(
            "{} is too large for a PEM file ({length} bytes)",
            path.display()
        )));
    }
    let bytes = std::fs::read(path).map_err(|e| io(&e))?;
    // Accept the text encodings of Windows. Anything undecodable is left for the PEM parser to report.
    Ok(text::whole(bytes.clone()).map_or(bytes, String::into_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_board_without_aes_instructions_chooses_chacha20_if_the_client_offers_it() {
        use rustls::CipherSuite::{
            TLS13_AES_256_GCM_SHA384 as AES, TLS13_CHACHA20_POLY1305_SHA256 as CHACHA20,
        };
        let made = rcgen::generate_simple_self_signed(["board".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let certificate =
            Arc::new(SingleCertAndKey::from(certified(vec![made.cert.der().clone()], key).unwrap()));
        let chosen = |has_aes, offered: &[rustls::CipherSuite]| {
            let mut laptop = ring::default_provider();
            laptop.cipher_suites.retain(|suite| offered.contains(&suite.suite()));
            let laptop = rustls::ClientConfig::builder_with_provider(laptop.into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
            let mut client =
                rustls::ClientConnection::new(laptop.into(), "board".try_into().unwrap()).unwrap();
            let mut hello = Vec::new();
            client.write_tls(&mut hello).unwrap();
            let config = server_config(certificate.clone(), has_aes).unwrap();
            let mut server = rustls::ServerConnection::new(config.into()).unwrap();
            server.read_tls(&mut &hello[..]).unwrap();
            server.process_new_packets().unwrap();
            server.negotiated_cipher_suite().unwrap().suite()
        };
        assert_eq!(chosen(true, &[AES, CHACHA20]), AES);
        assert_eq!(chosen(false, &[AES, CHACHA20]), CHACHA20);
        assert_eq!(chosen(false, &[AES]), AES);
    }

    #[test]
    fn bad_files_are_named() {
        let dir = tempfile::tempdir().expect("dir");
        let (cert, key) = (dir.path().join("c.pem"), dir.path().join("k.pem"));
        let message = || inspect(&cert, &key).expect_err("error").message().to_owned();
        let text = message();
        assert!(text.starts_with("error loading TLS certificate/key: ") && text.contains("c.pem"), "{text}");
        std::fs::write(&cert, "garbage").expect("write");
        assert!(message().contains("c.pem contains no PEM certificate"));
        std::fs::write(&cert, "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n")
            .expect("write");
        assert!(message().contains("c.pem: the certificate cannot be read"), "{}", message());
    }
}
