//! `pin/ls`: the shared list of pins in Kubo's two forms, at constant memory.
//!
//! Ordinary clients get the desired pins, as from ipfs-cluster's proxy. A parent cluster (identified by the
//! [`COMPOSITE`](pinfold_ipfs::kubo::COMPOSITE) header) gets only its own pins, and only those that are actually held, so that it
//! can detect, report and repair those that failed here.
//!
//! For a CID given as an argument, the list also says which pinned folder contains it
//! ([`indirect`](super::indirect)).

use super::paths::path;
use super::{responses, Proxy, ProxyCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::{streamed, Response};
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::StreamExt;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content;
use pinfold_base::types::json;
use pinfold_cluster::PinHealth;
use pinfold_files::{Files, PinView};
use pinfold_state::{Pin, PinMode};
use pinfold_tracker::StatusFilter;
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum number of pins per chunk of the single-object response.
const KEYS_TOGETHER: usize = 256;

/// `type=`: which pins are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TypeFilter {
    All,
    Only(PinMode),
    /// Blocks below a recursive pin. The cluster does not track them, so they are reported only when given as
    /// arguments.
    Indirect,
}

impl TypeFilter {
    fn parse(text: &str) -> Result<Self> {
        match text {
            "" | "all" => Ok(TypeFilter::All),
            "recursive" => Ok(TypeFilter::Only(PinMode::Recursive)),
            "direct" => Ok(TypeFilter::Only(PinMode::Direct)),
            "indirect" => Ok(TypeFilter::Indirect),
            other => Err(Error::invalid(format!(
                "invalid type '{other}', must be one of {{direct, indirect, recursive, all}}"
            ))),
        }
    }

    fn matches(self, pin: &Pin) -> bool {
        match self {
            TypeFilter::All => true,
            TypeFilter::Only(mode) => pin.mode == mode,
            TypeFilter::Indirect => false,
        }
    }
}

/// A pin in the streamed form.
#[derive(Serialize)]
struct PinLine {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(flatten)]
    key: PinEntry,
    /// Tells a parent cluster that this board's blocks say nothing about the copies of the pin.
    #[serde(rename = "HeldElsewhere", skip_serializing_if = "std::ops::Not::not")]
    is_held_elsewhere: bool,
}

/// A pin in the single-object form.
#[derive(Serialize)]
struct PinEntry {
    #[serde(rename = "Type")]
    kind: Cow<'static, str>,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

#[derive(Serialize)]
struct PinMap {
    #[serde(rename = "Keys")]
    keys: BTreeMap<String, PinEntry>,
}

#[derive(Clone, Copy)]
struct ListOptions {
    names: bool,
}

impl ListOptions {
    fn key(self, pin: &Pin) -> PinEntry {
        let kind = if pin.mode == PinMode::Direct { "direct" } else { "recursive" };
        PinEntry { kind: kind.into(), name: self.names.then(|| pin.name.clone()) }
    }

    fn line(self, pin: &Pin) -> PinLine {
        PinLine { cid: pin.cid.to_string(), key: self.key(pin), is_held_elsewhere: false }
    }

    /// The line for a block that is pinned indirectly through `root`.
    fn below(self, cid: &Cid, root: &Cid) -> PinLine {
        let kind = format!("indirect through {root}").into();
        let key = PinEntry { kind, name: self.names.then(String::new) };
        PinLine { cid: cid.to_string(), key, is_held_elsewhere: false }
    }
}

impl Proxy {
    pub(super) async fn pin_ls(&self, call: &ProxyCall) -> Result<Response> {
        let wanted = TypeFilter::parse(call.query.get("type").unwrap_or_default())?;
        let part = call.query.get("name").filter(|part| !part.is_empty()).map(str::to_owned);
        let show = ListOptions { names: call.query.flag("names", false)? || part.is_some() };
        let streamed = call.query.flag("stream", false)? || call.query.flag("s", false)?;
        let arguments = call.arguments();
        if !arguments.is_empty() {
            let mut found = Vec::new();
            for text in arguments {
                found.push(self.one(text, wanted, call, show).await?);
            }
            if streamed {
                return lines_of(stream::iter(found).map(Ok).boxed()).await;
            }
            let keys = found.into_iter().map(|line| (line.cid, line.key)).collect();
            return responses::answer(&PinMap { keys });
        }
        let files = self.files(call);
        let pins = if call.composite { kept(files.pins()?).await? } else { files.pins()?.all() };
        let is_upper_peer = call.is_upper_peer;
        let pins = pins.filter(move |pin| {
            let named = |pin: &Pin| part.as_ref().is_none_or(|part| pin.name.contains(part));
            let listed = pin.as_ref().map_or(true, |pin| {
                wanted.matches(pin) && named(pin) && is_listed(&files, pin, is_upper_peer)
            });
            std::future::ready(listed)
        });
        match streamed {
            true => lines_of(pins.map(move |pin| Ok(show.line(&pin?))).boxed()).await,
            false => whole(pins.boxed(), show).await,
        }
    }

    async fn one(
        &self,
        text: &str,
        wanted: TypeFilter,
        call: &ProxyCall,
        show: ListOptions,
    ) -> Result<PinLine> {
        let files = self.files(call);
        let cid = match text.starts_with('/') {
            true => self.cluster.network().resolve(&path(text)?).await?,
            false => content::cid(text)?,
        };
        // Clients match on "is not pinned".
        let not_pinned = || Error::not_found(format!("Error: path '{text}' is not pinned"));
        let pin = files.pins()?.find(&cid)?.filter(|pin| is_listed(&files, pin, call.is_upper_peer));
        if let Some(pin) = pin.as_ref().filter(|pin| wanted.matches(pin)) {
            if call.composite && !matches!(files.pins()?.holding(&cid).await?, Some((_, PinHealth::Held))) {
                return Err(not_pinned());
            }
            let is_held_elsewhere = call.composite && !pin.is_allocated_to(&self.cluster.local().me());
            return Ok(PinLine { is_held_elsewhere, ..show.line(pin) });
        }
        let is_root = pin.is_some_and(|pin| pin.mode == PinMode::Recursive);
        if call.composite || is_root || matches!(wanted, TypeFilter::Only(_)) {
            return Err(not_pinned());
        }
        let root = self.pinned_through(&cid, files).await?.ok_or_else(not_pinned)?;
        Ok(show.below(&cid, &root))
    }
}

fn is_listed(files: &Files, pin: &Pin, is_upper_peer: bool) -> bool {
    if is_upper_peer {
        files.has_upper_claim(pin)
    } else {
        files.is_pinned(pin)
    }
}

/// The pins that their holders report as held.
async fn kept(pins: PinView) -> Result<BoxStream<'static, Result<Pin>>> {
    let statuses = pins.status_all(StatusFilter::ALL, false).await?;
    let kept = statuses.filter_map(move |info| {
        let pins = pins.clone();
        async move {
            match info {
                Ok(info) => held(&pins, &info).await.transpose(),
                Err(error) => Some(Err(error)),
            }
        }
    });
    Ok(kept.boxed())
}

async fn held(pins: &PinView, info: &pinfold_base::types::GlobalPinInfo) -> Result<Option<Pin>> {
    let cid: Cid = content::exact_cid(&info.cid)?;
    let pin = match pins.get(&cid).await {
        // Still pinned somewhere, but no longer wanted.
        Err(error) if error.kind() == Kind::NotFound => return Ok(None),
        pin => pin?,
    };
    Ok((PinHealth::of(&pin, info) == PinHealth::Held).then_some(pin))
}

async fn lines_of(lines: BoxStream<'static, Result<PinLine>>) -> Result<Response> {
    Ok(responses::streamed(ndjson(lines, OnSuccess::NoTrailer).await?))
}

/// The whole list as one JSON object, written while it is read. An error on the way cuts the connection:
/// there is no other way to say that the object is incomplete.
async fn whole(pins: BoxStream<'static, Result<Pin>>, show: ListOptions) -> Result<Response> {
    let mut pages = pins.ready_chunks(KEYS_TOGETHER);
    // Read the first chunk before responding, so that an early error still gets an error status.
    let first = pages.next().await.map(|page| text_of(page, show, true)).transpose()?;
    let rest = pages.map(move |page| text_of(page, show, false));
    let open = stream::iter([Ok(Bytes::from_static(b"{\"Keys\":{")), Ok(first.unwrap_or_default())]);
    let close = stream::iter([Ok(Bytes::from_static(b"}}"))]);
    Ok(responses::streamed(Response::new(streamed(open.chain(rest).chain(close), None))))
}

fn text_of(page: Vec<Result<Pin>>, show: ListOptions, first: bool) -> Result<Bytes> {
    let mut text = Vec::new();
    for (n, pin) in page.into_iter().enumerate() {
        let pin = pin?;
        if !(first && n == 0) {
            text.push(b',');
        }
        // A CID is letters and digits: nothing in it needs escaping.
        text.extend_from_slice(format!("\"{}\":", pin.cid).as_bytes());
        json::append(&mut text, &show.key(&pin))?;
        text.pop();
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::runtime::block_on;

    fn pin(n: u64) -> Pin {
        let hash = cid::multihash::Multihash::wrap(0x12, &[n as u8; 32]).expect("hash");
        let mut pin = Pin::new(Cid::new_v1(0x55, hash), Timestamp::ZERO);
        pin.name = format!("n<{n}>");
        pin
    }

    fn listed(count: u64, show: ListOptions) -> serde_json::Value {
        let pins = stream::iter((0..count).map(|n| Ok(pin(n)))).boxed();
        block_on(async {
            let response = whole(pins, show).await.expect("answer");
            let body = response.into_body().collect().await.expect("body").to_bytes();
            serde_json::from_slice(&body).expect("one JSON object")
        })
    }

    #[test]
    fn the_whole_list_is_one_object_however_long_it_is() {
        assert_eq!(listed(0, ListOptions { names: false }).to_string(), r#"{"Keys":{}}"#);
        let got = listed(200, ListOptions { names: false });
        assert_eq!(got["Keys"].as_object().expect("keys").len(), 200);
        assert_eq!(got["Keys"][pin(3).cid.to_string()].to_string(), r#"{"Type":"recursive"}"#);
        let got = listed(1, ListOptions { names: true });
        assert_eq!(got["Keys"][pin(0).cid.to_string()]["Name"], "n<0>");
    }

    #[test]
    fn types_filter_and_others_are_refused() {
        let mut direct = pin(1);
        direct.mode = PinMode::Direct;
        let matches = |text: &str| {
            let wanted = TypeFilter::parse(text).expect(text);
            (wanted.matches(&pin(0)), wanted.matches(&direct))
        };
        assert_eq!(matches(""), (true, true));
        assert_eq!(matches("all"), (true, true));
        assert_eq!(matches("recursive"), (true, false));
        assert_eq!(matches("direct"), (false, true));
        assert_eq!(matches("indirect"), (false, false));
        assert!(TypeFilter::parse("x")
            .expect_err("x")
            .message()
            .starts_with("invalid type 'x', must be one of"));
    }
}
