//! `add`: adapts Kubo's options and output to the importer that REST's `/add` uses.
//!
//! Options that are unsupported or make no sense in a cluster are refused before the body is read, because
//! ignoring one could yield a different CID than the client asked for.

use super::{Proxy, ProxyBackend, ProxyCall};
use crate::http::Response;
use crate::query::Query;
use crate::rest::add::{add_options, reply, upload, WarningHeaders};
use futures::StreamExt;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::boolean;
use pinfold_base::types::AddedOutput;
use pinfold_cluster::{AddOptions, AddPart, PreservedAttributes};
use pinfold_files::OnConflict;
use pinfold_ipfs::unixfs::Attributes;
use serde::Serialize;
use std::collections::HashMap;
use std::sync::Arc;

/// Kubo options that are refused unless they are false, with the reason.
const REFUSED: [(&str, &str); 2] = [
    ("nocopy", "the cluster copies the file to its peers, none of which has the original; omit it"),
    ("fscache", "a cluster has no filestore; omit it"),
];

#[derive(Serialize)]
struct AddLine {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(rename = "Bytes", skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(rename = "Size", skip_serializing_if = "Option::is_none")]
    size: Option<String>,
    #[serde(flatten)]
    sent: SentAttributes,
}

/// Mode and time that came with a file or folder, whether they are kept or not.
#[derive(Clone, Debug, Default, Serialize)]
struct SentAttributes {
    #[serde(rename = "Mode", skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(rename = "Mtime", skip_serializing_if = "is_zero")]
    seconds: i64,
    #[serde(rename = "MtimeNsecs", skip_serializing_if = "is_zero")]
    nanos: u32,
}

impl SentAttributes {
    fn of(attributes: &Attributes) -> SentAttributes {
        let (seconds, nanos) = attributes.mtime.unwrap_or_default();
        let mode = attributes.mode.filter(|mode| *mode > 0).map(|mode| format!("0{mode:o}"));
        SentAttributes { mode, seconds, nanos }
    }
}

fn is_zero<N: Default + PartialEq>(n: &N) -> bool {
    *n == N::default()
}

/// The attributes sent with each top-level entry, by name. Kubo reports them for all its descendants too.
type RootAttributes = Arc<Mutex<HashMap<String, SentAttributes>>>;

fn note(roots: &RootAttributes, part: &Result<AddPart>) {
    if let Ok(AddPart::Begin { path, attributes, .. }) = part {
        if *attributes != Attributes::default() && !path.contains(&b'/') {
            roots.lock().insert(path.to_string(), SentAttributes::of(attributes));
        }
    }
}

impl Proxy {
    /// `--to-files`: a new name in the file tree, or with a final slash an existing folder.
    async fn direct_to_files(&self, call: &ProxyCall, text: &str, options: &mut AddOptions) -> Result<()> {
        if !matches!(self.origin, ProxyBackend::Embedded(_)) {
            return Err(Error::invalid("`ipfs files` is Kubo's own here, not the cluster's file tree; omit it, or use `pinfold add --into`"));
        }
        if options.only_hash
            || options.wrap
            || options.archive
            || options.replace.is_some()
            || options.pin.expire_at.is_some()
        {
            return Err(Error::invalid("it cannot be combined with only-hash, wrap-with-directory, format=car, replace or an expiry; omit it"));
        }
        if !text.is_empty() && !text.starts_with('/') {
            return Err(Error::invalid("paths must start with a leading slash"));
        }
        let (files, path) = (self.files(call), TreePath::parse(text)?);
        files.prepare().await?;
        let is_folder = text.is_empty() || text.ends_with('/');
        let target = if is_folder {
            files.target_in(&path, OnConflict::Refuse)
        } else {
            files.target(&path, OnConflict::Refuse)
        }?;
        options.also_pins = !std::mem::take(&mut options.no_pin);
        options.into = Some((files.principal().clone(), target));
        Ok(())
    }

    pub(super) async fn add(&self, call: ProxyCall) -> Result<Response> {
        let mut options = options(&call.query)?;
        let to_files = call.query.all("to-files").next();
        if let Some(path) = to_files {
            self.direct_to_files(&call, path, &mut options)
                .await
                .map_err(|error| error.context("to-files"))?;
        }
        let streamed = call.query.flag("stream-channels", true)?;
        let silent = call.query.flag("silent", false)?;
        let wrap = options.wrap;
        let files = self.files(&call);
        let upload =
            upload(&call.parts.headers, call.body).map_err(|e| e.context("error reading request"))?;
        let roots = RootAttributes::default();
        let noted = roots.clone();
        let upload = upload
            .inspect(move |part| {
                if !wrap {
                    note(&noted, part)
                }
            })
            .boxed();
        let warning = WarningHeaders::default();
        warning.allow_partial(&mut options, &call.query, &call.parts.headers)?;
        let added = warning.watch(files.add(options, upload).await?);
        let lines = added.filter_map(move |line| {
            let shown = match silent {
                true => line.err().map(Err),
                false => Some(line.map(|line| as_kubo(line, wrap, &roots))),
            };
            std::future::ready(shown)
        });
        let mut response = reply(lines.boxed(), streamed).await?;
        if response.status() == hyper::StatusCode::NO_CONTENT {
            *response.status_mut() = hyper::StatusCode::OK;
        }
        Ok(warning.mark(response))
    }
}

/// A line as Kubo writes it: a file without a name is named after its CID.
fn as_kubo(line: AddedOutput, wrap: bool, roots: &RootAttributes) -> AddLine {
    let root = line.name.split('/').next().unwrap_or_default();
    // A root's own line is its last, so drop its entry then: an upload may have many roots.
    let is_last = line.cid.is_some() && line.name == root;
    let sent = match is_last {
        true => roots.lock().remove(root),
        false => roots.lock().get(root).cloned(),
    }
    .unwrap_or_default();
    let name = match &line.cid {
        Some(cid) if line.name.is_empty() && !wrap => cid.clone(),
        _ => line.name,
    };
    let size = line.cid.is_some().then(|| line.size.to_string());
    AddLine { name, hash: line.cid, bytes: line.bytes, size, sent }
}

fn options(query: &Query) -> Result<AddOptions> {
    for (name, why) in REFUSED {
        let off = query.get(name).is_none_or(|v| boolean(v) == Some(false));
        if !off {
            return Err(Error::invalid(format!("{name}: {why}")));
        }
    }
    if !query.flag("empty-dirs", true)? {
        return Err(Error::invalid("empty-dirs: empty folders are always included; omit it"));
    }
    // `mode` is the file mode here, but `add_options` would read it as ipfs-cluster's pin mode.
    let mut options = add_options(&query.without(&["mode"]))?;
    options.preserve = preserve(query)?;
    options.import.attributes = options.preserve != PreservedAttributes::default();
    options.import.clone().settle()?;
    options.no_pin |= !query.flag("pin", true)?;
    options.only_hash = query.flag("only-hash", false)?;
    if let Some(name) = query.get("pin-name") {
        options.pin.name = name.to_owned();
    }
    Ok(options)
}

/// Which modes and times are kept. An explicit `mode` or `mtime` overrides the per-file values.
fn preserve(query: &Query) -> Result<PreservedAttributes> {
    let mode = query.get("mode").map(|text| {
        // Decimal or octal, as in Go: the `ipfs` command sends 0644 as 420.
        let octal =
            text.strip_prefix("0o").or_else(|| text.strip_prefix('0')).filter(|rest| !rest.is_empty());
        octal.map_or_else(|| text.parse(), |digits| u32::from_str_radix(digits, 8)).map_err(|_| {
            Error::invalid("parameter mode invalid: use octal digits with a leading zero, like 0644")
        })
    });
    let mode = mode.transpose()?.filter(|mode| *mode > 0).map(|mode| mode & 0o777);
    let seconds = query.number::<i64>("mtime")?.filter(|seconds| *seconds != 0);
    let nanos = query.number::<u32>("mtime-nsecs")?.unwrap_or(0);
    if seconds.is_none() && nanos > 0 {
        return Err(Error::invalid("option \"mtime-nsecs\" requires \"mtime\" to be provided as well"));
    }
    Ok(PreservedAttributes {
        mode: mode.is_none() && query.flag("preserve-mode", false)?,
        mtime: seconds.is_none() && query.flag("preserve-mtime", false)?,
        all: Attributes { mode, mtime: seconds.map(|seconds| (seconds, nanos)) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_cluster::PartKind;

    fn of(text: &str) -> Result<AddOptions> {
        options(&Query::parse(text).expect("query"))
    }

    #[test]
    fn kubo_s_options_become_ours() {
        let got = of("pin=false&pin-name=x&cid-version=1&wrap-with-directory=true&progress=true&quiet=true")
            .expect("options");
        assert!(got.no_pin && got.wrap && got.progress && !got.only_hash);
        assert!(got.import.settle().expect("v1").raw_leaves);
        assert_eq!(got.pin.name, "x");
        // What the command line sends when nothing was asked for.
        let got =
            of("inline=false&inline-limit=32&hash=sha2-256&only-hash=true&trickle=false").expect("options");
        assert!(got.only_hash && !got.no_pin);
    }

    #[test]
    fn what_cannot_be_done_is_refused_with_its_reason() {
        let kept = of("preserve-mtime=true&mode=0640").expect("options");
        assert_eq!((kept.preserve.mtime, kept.preserve.all.mode), (true, Some(0o640)));
        assert!(!kept.import.settle().expect("a file with a mode").raw_leaves);
        of("mode=0640&raw-leaves=true").expect_err("no room for a mode");
        for text in ["nocopy=1", "fscache=True", "empty-dirs=false"] {
            let (name, _) = text.split_once('=').expect("an option");
            let error = of(text).expect_err(text);
            assert!(error.message().starts_with(name) && error.message().contains("omit it"), "{error}");
        }
    }

    #[test]
    fn lines_are_kubo_s() {
        let line = |name: &str, cid: Option<&str>, bytes, size| AddedOutput {
            path: None,
            shortfall: None,
            renamed: Vec::new(),
            name: name.into(),
            cid: cid.map(Into::into),
            bytes,
            size,
            allocations: Vec::new(),
        };
        let roots = RootAttributes::default();
        let text = |line, wrap| serde_json::to_string(&as_kubo(line, wrap, &roots)).expect("JSON");
        assert_eq!(text(line("f", None, 7, 0), false), r#"{"Name":"f","Bytes":7}"#);
        assert_eq!(text(line("f", Some("Qm"), 0, 20), false), r#"{"Name":"f","Hash":"Qm","Size":"20"}"#);
        assert_eq!(text(line("", Some("Qm"), 0, 20), false), r#"{"Name":"Qm","Hash":"Qm","Size":"20"}"#);
        assert_eq!(text(line("", Some("Qm"), 0, 20), true), r#"{"Name":"","Hash":"Qm","Size":"20"}"#);
        // As in Kubo, files in a folder report the folder's attributes.
        let begin = |path: &str, mode, mtime| {
            let attributes = Attributes { mode, mtime };
            note(&roots, &Ok(AddPart::Begin { path: path.into(), kind: PartKind::Directory, attributes }));
        };
        begin("d", Some(0o755), Some((7, 9)));
        begin("d/f", Some(0o640), None);
        begin("f", Some(0o640), None);
        assert_eq!(
            text(line("d/f", None, 7, 0), false),
            r#"{"Name":"d/f","Bytes":7,"Mode":"0755","Mtime":7,"MtimeNsecs":9}"#
        );
        assert_eq!(
            text(line("f", Some("Qm"), 0, 20), false),
            r#"{"Name":"f","Hash":"Qm","Size":"20","Mode":"0640"}"#
        );
    }
}
