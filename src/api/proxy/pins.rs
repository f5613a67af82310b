//! `pin/add`, `pin/rm` and `pin/update` as cluster operations.
//!
//! Like ipfs-cluster's proxy, `pin/add` responds once a majority has stored the pin, before the holders have
//! fetched it. With `progress=true` it reports their block counts until they have the content or fail. Kubo
//! always waits like that, and parent clusters rely on it. All arguments are checked before any is acted
//! upon.

use super::paths::{path, pin_path};
use super::{responses, Proxy, ProxyCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use hyper::StatusCode;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_cluster::PinOptions;
use pinfold_files::PinView;
use pinfold_state::{PinMode, RequestId};
use serde::Serialize;
use std::future::Future;

/// Most arguments of one request: what a body of 1 MiB holds.
const MAX_ARGUMENTS: usize = 20_000;
/// Maximum number of pin changes in flight.
const AT_ONCE: usize = 64;
/// Maximum number of pins in a request with `progress=true`.
const MAX_FOLLOWED: usize = 1_000;

/// `{"Pins":[…]}`, or a progress report.
#[derive(Serialize)]
#[serde(untagged)]
enum PinOutput {
    Progress {
        #[serde(rename = "Progress")]
        blocks: u64,
    },
    Pins {
        #[serde(rename = "Pins")]
        pins: Vec<String>,
    },
}

impl Proxy {
    pub(super) async fn pin_add(&self, call: &ProxyCall) -> Result<Response> {
        let paths: Vec<_> = pin_paths(call)?.into_iter().map(ContentPath::as_pinned).collect();
        let direct = !call.query.flag("recursive", true)? || call.query.get("type") == Some("direct");
        let wanted = PinOptions {
            name: call.query.get("name").unwrap_or_default().to_owned(),
            mode: if direct { PinMode::Direct } else { PinMode::Recursive },
            ..PinOptions::default()
        };
        let progress = call.query.flag("progress", false)?;
        let (mut cids, mut options) = (Vec::new(), vec![wanted; paths.len()]);
        for (path, options) in paths.into_iter().zip(&mut options) {
            cids.push(Box::pin(self.cluster.network().resolve_for_pin(path, options)).await?);
        }
        let files = self.files(call);
        let view = &files.pins()?;
        let is_upper_claim = self.makes_upper_claims(call).await?;
        for (cid, options) in cids.iter().zip(&options) {
            if !is_upper_claim {
                files.check_pinning(*cid, options).await?;
            } else if cids.len() > 1 {
                // Each claim checks itself too, but a refusal should come before any of them is made.
                files.check_upper_pinning(*cid, options.mode).await?;
            }
        }
        if direct && !is_upper_claim {
            self.none_recursive(view, &cids).await?;
        }
        if call.is_upper_peer && !is_upper_claim {
            for (cid, wanted) in cids.iter().zip(&options) {
                files.add_upper_plain_pin(*cid, wanted.clone()).await?;
            }
        }
        if !progress && !self.only_held_pins {
            if is_upper_claim {
                together(
                    cids.iter()
                        .zip(&options)
                        .map(|(cid, wanted)| files.add_upper_claim(*cid, wanted))
                        .collect(),
                )
                .await?;
                return responses::answer(&pins(&cids));
            }
            let pin = |(cid, wanted): (&Cid, PinOptions)| {
                let (cid, options) = (*cid, view.options_of(cid, wanted));
                async move { view.pin(cid, options?).await }
            };
            together(cids.iter().zip(options).map(pin).collect()).await?;
            return responses::answer(&pins(&cids));
        }
        if cids.len() > MAX_FOLLOWED {
            return Err(Error::too_large(format!(
                "cannot report progress for more than {MAX_FOLLOWED} pins in one request: omit progress, or pin \
                 fewer at once"
            )));
        }
        let mut followed = Vec::new();
        for (cid, wanted) in cids.iter().zip(options) {
            followed.push(if is_upper_claim {
                view.follow(*cid, files.add_upper_claim(*cid, &wanted).await?).await?
            } else {
                view.pin_and_follow(*cid, wanted).await?
            });
        }
        if !progress {
            stream::select_all(followed).try_for_each(|_| std::future::ready(Ok(()))).await?;
            return responses::answer(&pins(&cids));
        }
        Ok(responses::streamed(ndjson(progress_lines(followed, cids), OnSuccess::NoTrailer).await?))
    }

    pub(super) async fn pin_rm(&self, call: &ProxyCall) -> Result<Response> {
        let paths = pin_paths(call)?;
        let recursive = call.query.flag("recursive", true)?;
        let cids = self.resolved(&paths).await?;
        // A direct upper pin is recursive here if other claims have needed that.
        if !recursive && !self.makes_upper_claims(call).await? {
            let view = self.files(call).pins()?;
            self.cluster.local().catch_up().await?;
            for cid in &cids {
                if view.get(cid).await?.own_mode() == PinMode::Recursive {
                    return Err(Error::conflict(format!("{cid} is pinned recursively")));
                }
            }
        }
        let files = self.files(call);
        let unpin = |cid: Cid| {
            let files = &files;
            async move {
                if call.is_upper_peer {
                    return files.end_upper_claim(cid).await;
                }
                // The claim of a replaced pin is not the direct pin beside it.
                if !recursive && files.pins()?.find(&cid)?.is_some_and(|pin| pin.is_direct_later()) {
                    return files.end_request(RequestId { cid, id: 0 }).await;
                }
                files.unpin(cid, None).await.map(drop)
            }
        };
        together(cids.iter().copied().map(unpin).collect()).await?;
        responses::answer(&pins(&cids))
    }

    pub(super) async fn pin_update(&self, call: &ProxyCall) -> Result<Response> {
        let arguments = call.arguments();
        let required = |name: &str| {
            responses::refuse_with(StatusCode::BAD_REQUEST, &format!("argument \"{name}\" is required"))
        };
        let Some(from) = arguments.first() else { return Ok(required("from-path")) };
        let Some(to) = arguments.get(1) else { return Ok(required("to-path")) };
        let read = |name: &str, text: &str| {
            path(text).map_err(|e| e.context(format!("error parsing \"{name}\" argument")))
        };
        let (from, to) = (read("from-path", from)?, read("to-path", to)?);
        let unpin = call.query.flag("unpin", true)?;
        let (from, to) =
            (self.cluster.network().resolve(&from).await?, self.cluster.network().resolve(&to).await?);
        let options = PinOptions { pin_update: Some(from), ..PinOptions::default() };
        let view = self.files(call).pins()?;
        if self.makes_upper_claims(call).await? {
            let files = self.files(call);
            files.check_cid(&from)?;
            let followed = view.follow(to, files.add_upper_claim(to, &options).await?).await?;
            followed.try_for_each(|_| std::future::ready(Ok(()))).await?;
            if unpin && from != to {
                files.end_upper_claim(from).await?;
            }
            return responses::answer(&pins(&[from, to]));
        }
        if call.is_upper_peer {
            // An update copies the name and the mark. After this refusal, an upper peer pins in full.
            if view.find(&to)?.is_some()
                || view.find(&from)?.is_some_and(|pin| pin.mark() == Some(true) || !pin.name.is_empty())
            {
                return Err(Error::conflict(format!(
                    "{to} has other claims here, or {from} is named or public: use pin/add"
                )));
            }
        }
        if unpin && from != to {
            self.files(call).check_replacing(from, to).await?;
        }
        view.pin(to, options).await?;
        if call.composite {
            // A parent cluster takes success to mean that the content is stored, as with Kubo, so wait for
            // that.
            let mode = view.get(&to).await?.mode;
            let mut followed = view.pin_and_follow(to, PinOptions { mode, ..PinOptions::default() }).await?;
            while let Some(step) = followed.next().await {
                step?;
            }
        }
        if unpin && from != to {
            self.files(call).unpin_for(from, to).await?;
        }
        responses::answer(&pins(&[from, to]))
    }

    /// Whether a call is about the claims of an upper cluster.
    async fn makes_upper_claims(&self, call: &ProxyCall) -> Result<bool> {
        if call.is_upper_peer && !self.files(call).records_upper_claims() {
            self.cluster.local().catch_up().await?;
        }
        Ok(call.is_upper_peer && self.files(call).records_upper_claims())
    }

    /// Refuses to turn a recursive pin into a direct one. Clients match on Kubo's message.
    async fn none_recursive(&self, view: &PinView, cids: &[Cid]) -> Result<()> {
        self.cluster.local().catch_up().await?;
        for cid in cids {
            match view.get(cid).await {
                Ok(pin) if pin.is_recursive_for_good() => {
                    return Err(Error::conflict(format!("pin: {cid} already pinned recursively")));
                }
                Err(error) if error.kind() != Kind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Resolves all paths before any is acted upon.
    async fn resolved(&self, paths: &[ContentPath]) -> Result<Vec<Cid>> {
        let mut cids = Vec::new();
        for path in paths {
            cids.push(self.cluster.network().resolve(path).await?);
        }
        Ok(cids)
    }
}

/// Runs changes concurrently, stopping at the first failure.
async fn together<T>(changes: Vec<impl Future<Output = Result<T>>>) -> Result<()> {
    stream::iter(changes).buffered(AT_ONCE).try_for_each(|_| std::future::ready(Ok(()))).await
}

/// The arguments as paths. None at all is refused like an empty one, in ipfs-cluster's words.
fn pin_paths(call: &ProxyCall) -> Result<Vec<ContentPath>> {
    let arguments = call.arguments();
    if arguments.len() > MAX_ARGUMENTS {
        return Err(Error::too_large(format!("more than {MAX_ARGUMENTS} arguments in one request")));
    }
    match arguments.as_slice() {
        [] => pin_path("").map(|p| vec![p]),
        some => some.iter().map(|text| pin_path(text)).collect(),
    }
}

fn pins(cids: &[Cid]) -> PinOutput {
    PinOutput::Pins { pins: cids.iter().map(ToString::to_string).collect() }
}

/// Emits the total block count whenever a pin reports progress, and finally the list of CIDs.
fn progress_lines(
    followed: Vec<BoxStream<'static, Result<u64>>>,
    cids: Vec<Cid>,
) -> BoxStream<'static, Result<PinOutput>> {
    let mut reached = vec![0; followed.len()];
    let tagged = followed.into_iter().enumerate().map(|(n, steps)| steps.map(move |step| (n, step)).boxed());
    let steps = stream::select_all(tagged).map(move |(n, step)| {
        reached[n] = step?;
        Ok(PinOutput::Progress { blocks: reached.iter().sum() })
    });
    let end = stream::once(async move { Ok(pins(&cids)) });
    // Stop after an error, so that no success line follows.
    let mut failed = false;
    let lines = steps.chain(end).take_while(move |line| {
        let go_on = !failed;
        failed = line.is_err();
        std::future::ready(go_on)
    });
    lines.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::runtime::block_on;

    fn play(followed: Vec<Vec<Result<u64>>>) -> Vec<String> {
        let followed = followed.into_iter().map(|steps| stream::iter(steps).boxed()).collect();
        let lines = progress_lines(followed, vec![Cid::default()]);
        block_on(
            lines
                .map(|l| l.map_or_else(|e| e.to_string(), |l| serde_json::to_string(&l).expect("JSON")))
                .collect(),
        )
    }

    #[test]
    fn progress_is_told_and_the_end_is_the_pins_or_the_reason() {
        let end = format!("{{\"Pins\":[\"{}\"]}}", Cid::default());
        assert_eq!(play(vec![vec![]]), std::slice::from_ref(&end));
        let got = play(vec![vec![Ok(1), Ok(2)], vec![Ok(5)]]);
        assert_eq!(got.last(), Some(&end));
        assert!(got.contains(&"{\"Progress\":7}".to_owned()), "{got:?}");
        let got = play(vec![vec![Ok(1), Err(Error::ipfs("p0: no such block"))]]);
        assert_eq!(got, ["{\"Progress\":1}", "p0: no such block"], "nothing says that it is pinned");
    }
}
