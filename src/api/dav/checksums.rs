//! The checksums of a PUT: `Content-MD5`, ownCloud's `OC-Checksum`, and `Content-Digest` or `Repr-Digest`
//! (RFC 9530). Unknown algorithms are ignored.

use bytes::Bytes;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use hyper::HeaderMap;
use md5::Digest as _;
use pinfold_base::error::{Error, Result};
use pinfold_files::Checksums;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512};
use std::collections::BTreeMap;
use std::sync::OnceLock;

enum Hasher {
    Md5(md5::Md5),
    Sha(Box<Context>),
    Adler(adler2::Adler32),
}

impl Hasher {
    /// Returns ownCloud's name for the algorithm, and a hasher for it.
    fn named(name: &str) -> Option<(&'static str, Hasher)> {
        let sha = |algorithm| Hasher::Sha(Box::new(Context::new(algorithm)));
        Some(match name.trim().to_ascii_lowercase().replace('-', "").as_str() {
            "md5" => ("MD5", Hasher::Md5(md5::Md5::new())),
            "sha" | "sha1" => ("SHA1", sha(&SHA1_FOR_LEGACY_USE_ONLY)),
            "sha256" => ("SHA256", sha(&SHA256)),
            "sha512" => ("SHA512", sha(&SHA512)),
            "adler" | "adler32" => ("ADLER32", Hasher::Adler(adler2::Adler32::new())),
            _ => return None,
        })
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            Hasher::Md5(hasher) => hasher.update(data),
            Hasher::Sha(hasher) => hasher.update(data),
            Hasher::Adler(hasher) => hasher.write_slice(data),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Hasher::Md5(hasher) => hasher.finalize().to_vec(),
            Hasher::Sha(hasher) => hasher.finish().as_ref().to_vec(),
            Hasher::Adler(hasher) => hasher.checksum().to_be_bytes().to_vec(),
        }
    }
}

fn mismatch(name: &str) -> Error {
    Error::invalid(format!(
        "the content does not match its {name} checksum, so nothing was stored: send the file again"
    ))
}

/// The checksums that a body must have, one for each algorithm.
#[derive(Default)]
pub(super) struct ExpectedChecksums(BTreeMap<&'static str, (Hasher, Option<Vec<u8>>)>);

impl ExpectedChecksums {
    pub(super) fn of(headers: &HeaderMap) -> Result<Self> {
        let items = |name| {
            let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split([',', ' '])).filter(|item| !item.is_empty())
        };
        // Some clients drop the leading zeros of an Adler-32.
        let hex = |text: &str| HEXLOWER_PERMISSIVE.decode(format!("{text:0>8}").as_bytes()).ok();
        let base64 = |text: &str| BASE64.decode(text.as_bytes()).ok();
        let mut expected = Self::default();
        for sum in items("content-md5") {
            expected.add("md5", hex(sum).or_else(|| base64(sum)))?;
        }
        for (name, sum) in items("oc-checksum").filter_map(|item| item.split_once(':')) {
            expected.add(name, hex(sum))?;
        }
        for (name, sum) in
            items("content-digest").chain(items("repr-digest")).filter_map(|item| item.split_once('='))
        {
            expected.add(name, sum.trim_start_matches(':').split(':').next().and_then(base64))?;
        }
        // rclone sends SHA-1, but compares MD5.
        if headers.contains_key("oc-checksum") {
            expected.0.entry("MD5").or_insert((Hasher::Md5(md5::Md5::new()), None));
        }
        Ok(expected)
    }

    fn add(&mut self, name: &str, sum: Option<Vec<u8>>) -> Result<()> {
        let Some((name, hasher)) = Hasher::named(name) else { return Ok(()) };
        let sum = sum.ok_or_else(|| {
            Error::invalid(format!("the {name} checksum is malformed: correct it, or omit it"))
        })?;
        match self.0.insert(name, (hasher, Some(sum.clone()))) {
            Some((_, other)) if other != Some(sum) => Err(mismatch(name)),
            _ => Ok(()),
        }
    }

    fn finish(self, verified: &OnceLock<Checksums>) -> Result<()> {
        let mut sums = Vec::new();
        for (name, (hasher, expected)) in self.0 {
            let sum = hasher.finish();
            if expected.is_some_and(|expected| expected != sum) {
                return Err(mismatch(name));
            }
            sums.push(format!("{name}:{}", HEXLOWER_PERMISSIVE.encode(&sum)));
        }
        if !sums.is_empty() {
            verified.get_or_init(|| Checksums(sums.join(" ")));
        }
        Ok(())
    }

    /// Hashes the body as it streams. At its end, fails on a mismatch or stores the checksums in `verified`.
    pub(super) fn verify<'a>(
        self,
        body: BoxStream<'static, Result<Bytes>>,
        verified: &'a OnceLock<Checksums>,
    ) -> BoxStream<'a, Result<Bytes>> {
        let pieces = stream::try_unfold((body, self), move |(mut body, mut expected)| async move {
            let Some(data) = body.try_next().await? else { return expected.finish(verified).map(|()| None) };
            expected.0.values_mut().for_each(|(hasher, _)| hasher.update(&data));
            Ok(Some((data, (body, expected))))
        });
        pieces.boxed()
    }
}
