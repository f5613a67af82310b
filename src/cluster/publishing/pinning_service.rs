//! Lists the pins of a server that speaks the pinning service API.
//!
//! The API pages by time of creation, newest first. Several pins can share a time, and ipfs-cluster does not
//! sort at all, so this cuts the time line into overlapping spans until each fits into one page.

use libp2p::Multiaddr;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::percent;
use pinfold_base::log::plain;
use pinfold_base::web;
use pinfold_net::public::{ip_of, is_global};
use pinfold_net::split_p2p;
use pinfold_public::retry_after;
use pinfold_state::codec::cut;
use serde::Deserialize;
use serde_json::{json, Map, Value};
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::net::ToSocketAddrs as _;
use std::time::Duration;
use ureq::http::Uri;

/// The most that the API allows.
const PAGE: usize = 1_000;
pub const MAX_TOKEN: usize = 8 << 10;
/// A shorter token is not redacted: it is not a real secret, and could match part of any word.
const MIN_SECRET: usize = 6;
const MAX_ORIGINS: usize = 20;
/// Bytes of a refusal that are read, and of its explanation that are shown.
const MAX_REFUSAL: u64 = 64 << 10;
const MAX_EXPLANATION: usize = 500;
const ATTEMPTS: u32 = 8;
const MILLISECOND: i64 = 1_000_000;

#[derive(Clone, Deserialize)]
pub struct Request {
    #[serde(rename = "requestid")]
    id: String,
    created: Timestamp,
    pub pin: Pin,
    pub delegates: Option<Vec<String>>,
}

#[derive(Clone, Default, Deserialize)]
pub struct Pin {
    pub cid: String,
    pub name: Option<String>,
    pub meta: Option<Map<String, Value>>,
}

#[derive(Deserialize)]
pub struct ResultPage {
    count: usize,
    results: Option<Vec<Request>>,
}

/// Nanoseconds since 1970; `None` is open. Services differ in whether the bounds are inclusive.
#[derive(Clone, Copy, Default)]
pub struct TimeRange {
    after: Option<i64>,
    before: Option<i64>,
}

impl TimeRange {
    fn contains(self, time: i64) -> bool {
        self.after.is_none_or(|after| after < time) && self.before.is_none_or(|before| time < before)
    }

    /// Smaller spans that cover what a page of pins with these times has left out.
    fn split(self, mut times: Vec<i64>) -> Vec<TimeRange> {
        let is_sorted = times.is_sorted_by(|one, next| one >= next);
        times.sort_unstable();
        let Some(&pivot) = times.get(if is_sorted { 0 } else { times.len() / 2 }) else { return Vec::new() };
        // Whole seconds where possible, because a service may round the times that it shows.
        let next_second =
            (pivot / (1_000 * MILLISECOND)).saturating_add(1).saturating_mul(1_000 * MILLISECOND);
        let cuts = [next_second, pivot.saturating_add(MILLISECOND), pivot, pivot.saturating_sub(MILLISECOND)];
        let Some(cut) = cuts.into_iter().find(|cut| self.contains(*cut)) else { return Vec::new() };
        let overlap = cut.saturating_sub(MILLISECOND);
        let newer =
            (!is_sorted && self.contains(overlap)).then_some(TimeRange { after: Some(overlap), ..self });
        newer.into_iter().chain([TimeRange { before: Some(cut), ..self }]).collect()
    }
}

/// Calls `visit` once for each pin. Returns how many the service has counted but never listed.
pub fn list(
    mut fetch: impl FnMut(TimeRange) -> Result<ResultPage>,
    mut visit: impl FnMut(Request) -> Result<()>,
) -> Result<usize> {
    let (mut spans, mut seen, mut total) = (vec![TimeRange::default()], HashSet::new(), None);
    // Hashes, because the service decides how long its ids are.
    let hasher = RandomState::new();
    while let Some(span) = spans.pop() {
        let ResultPage { count, results } = fetch(span)?;
        let results = results.unwrap_or_default();
        total.get_or_insert(count);
        if results.len() < count || results.len() >= PAGE {
            spans.extend(span.split(results.iter().map(|request| request.created.unix_nanos()).collect()));
        }
        results
            .into_iter()
            .filter(|request| seen.insert(hasher.hash_one(&request.id)))
            .try_for_each(&mut visit)?;
    }
    Ok(total.unwrap_or(0).saturating_sub(seen.len()))
}

/// Whether the service is in a private network. Blocks.
pub fn is_local(url: &str) -> Result<bool> {
    let parsed = url.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let Some(host) = parsed.as_ref().and_then(Uri::host) else {
        return Err(Error::invalid(format!("\"{}\" is not an http or https URL", plain(url))));
    };
    let mut addresses = (host.trim_matches(['[', ']']), 0).to_socket_addrs().into_iter().flatten();
    Ok(addresses.any(|address| !is_global(address.ip())))
}

/// Strips whitespace and a `Bearer` prefix from a pasted token; `None` if the rest is not a valid token.
pub fn bare_token(text: &str) -> Option<&str> {
    let token = text.trim().trim_start_matches("Bearer ");
    ((1..=MAX_TOKEN).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic()))
        .then_some(token)
}

/// A pin as `POST /pins` reads it. A board dials any origin, so a service on the Internet must not name local
/// ones.
pub fn line(Request { pin, delegates, .. }: Request, is_local: bool) -> Value {
    let is_usable = |text: &String| {
        let address = text.parse::<Multiaddr>();
        address.is_ok_and(|address| {
            split_p2p(&address).is_ok() && (is_local || ip_of(&address).is_none_or(is_global))
        })
    };
    let origins = Vec::from_iter(delegates.into_iter().flatten().filter(is_usable).take(MAX_ORIGINS));
    let as_text = |(key, value): (String, Value)| {
        (key, value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    // The cluster acts on its own keys.
    let metadata = BTreeMap::from_iter(
        pin.meta.into_iter().flatten().filter(|(key, _)| !key.starts_with("pinfold.")).map(as_text),
    );
    json!({ "cid": pin.cid, "name": pin.name, "metadata": metadata, "origins": origins })
}

pub struct ServiceLimits {
    /// Bytes of one page.
    pub answer: u64,
    /// A service that asks for a longer pause is not waited for.
    pub pause: Duration,
    /// How long one page may take.
    pub request: Option<Duration>,
    pub redirects: u32,
}

pub struct RemoteService<'a> {
    limits: ServiceLimits,
    endpoint: &'a str,
    token: &'a str,
    agent: ureq::Agent,
}

impl<'a> RemoteService<'a> {
    pub fn new(url: &'a str, token: &'a str, limits: ServiceLimits) -> Self {
        let endpoint = url.trim_end_matches('/');
        RemoteService {
            endpoint: endpoint.strip_suffix("/pins").unwrap_or(endpoint),
            token,
            limits,
            agent: web::agent(),
        }
    }

    /// While the service is busy, calls `wait` with its answer and the pause that it needs, and asks again.
    pub fn page(&self, span: TimeRange, wait: impl Fn(&str, Duration) -> Result<()>) -> Result<ResultPage> {
        let mut url = format!("{}/pins?status=queued,pinning,pinned&limit={PAGE}", self.endpoint);
        for (name, time) in [("after", span.after), ("before", span.before)] {
            let time = time.map(|time| Timestamp::from_unix_nanos(time).to_string());
            url.extend(time.map(|time| format!("&{name}={}", percent::encode(time.as_bytes()))));
        }
        let endpoint = self.endpoint;
        let unreachable = |error: ureq::Error| {
            let error = self.quote(&error.to_string());
            Error::unavailable(format!("cannot ask {endpoint} ({error}): check the URL, and try again"))
        };
        let mut said = String::new();
        for attempt in 0..ATTEMPTS {
            let request = self.agent.get(&url).header("authorization", format!("Bearer {}", self.token));
            let request = request
                .config()
                .timeout_global(self.limits.request)
                .max_redirects(self.limits.redirects)
                .build();
            let mut answer = request.call().map_err(unreachable)?;
            let asked =
                answer.headers().get("retry-after").and_then(|value| retry_after(value.to_str().ok()?));
            let pause = asked.unwrap_or(Duration::from_secs(1 << attempt));
            if answer.status() != 200 {
                let body = answer.body_mut().with_config().limit(MAX_REFUSAL).read_to_vec();
                said = self.explanation(&body.unwrap_or_default()).unwrap_or_default();
            }
            match answer.status().as_u16() {
                200 => {
                    let body = answer
                        .body_mut()
                        .with_config()
                        .limit(self.limits.answer)
                        .read_to_vec()
                        .map_err(unreachable)?;
                    return serde_json::from_slice(&body)
                        .map_err(|error| self.is_no_service(&self.quote(&error.to_string())));
                }
                429 | 500.. if pause > self.limits.pause => break,
                status @ (429 | 500..) => wait(&format!("status {status}{said}"), pause)?,
                401 | 403 => {
                    return Err(Error::forbidden(format!(
                        "{endpoint} refuses the token{said}: use one that may list pins"
                    )))
                }
                status if status != 404 && !said.is_empty() => {
                    return Err(Error::invalid(format!(
                        "{endpoint} refuses to list the pins with status {status}{said}: check your account at the \
                         service, and try again"
                    )))
                }
                status => return Err(self.is_no_service(&format!("status {status}{said}"))),
            }
        }
        Err(Error::unavailable(format!("{endpoint} is still busy{said}: try again later")))
    }

    fn is_no_service(&self, why: &str) -> Error {
        Error::invalid(format!(
            "{} did not answer with a list of pins ({}): use the endpoint that the service names for `ipfs pin remote`",
            self.endpoint,
            plain(why)
        ))
    }

    /// The service's error message, as a clause to append to ours.
    fn explanation(&self, body: &[u8]) -> Option<String> {
        let answer: Value = serde_json::from_slice(body).ok()?;
        let error = &answer["error"];
        let texts = [&error["details"], &error["reason"], error].into_iter().filter_map(Value::as_str);
        let text = texts.map(str::trim).find(|text| !text.is_empty())?;
        Some(format!(", saying \"{}\"", self.quote(text)))
    }

    /// Makes the service's words safe for a terminal and for the log. Some services repeat the token that
    /// they refuse.
    fn quote(&self, text: &str) -> String {
        let text =
            if self.token.len() < MIN_SECRET { text.to_owned() } else { text.replace(self.token, "(token)") };
        let more = if text.len() > MAX_EXPLANATION { "…" } else { "" };
        format!("{}{more}", plain(cut(&text, MAX_EXPLANATION)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many pins were visited and missed, and the number of requests, at a service with pages of 100.
    fn listed(times: &[i64], is_inclusive: bool) -> (usize, usize, usize) {
        let (mut visited, mut requests) = (0, 0);
        let fetch = |span: TimeRange| {
            requests += 1;
            let is_end = |time: i64| is_inclusive && [span.after, span.before].contains(&Some(time));
            let matching =
                times.iter().enumerate().filter(|(_, time)| span.contains(**time) || is_end(**time));
            let request = |(id, time): (usize, &i64)| Request {
                id: id.to_string(),
                created: Timestamp::from_unix_nanos(*time),
                pin: Pin::default(),
                delegates: None,
            };
            Ok(ResultPage {
                count: matching.clone().count(),
                results: Some(matching.take(100).map(request).collect()),
            })
        };
        let count = |_| {
            visited += 1;
            Ok(())
        };
        let missed = list(fetch, count).expect("a list");
        (visited, missed, requests)
    }

    #[test]
    fn every_pin_is_listed_once_whatever_the_order_and_the_precision() {
        const START: i64 = 1_700_000_000_000 * MILLISECOND;
        for is_inclusive in [false, true] {
            // Many in a second, some at the same moment, and far apart.
            for (per_step, step) in [(1, 1), (7, 3), (30, 1_000), (1, 86_400_000)] {
                let time = |n: i64| START + n / per_step * step * MILLISECOND;
                let (visited, missed, requests) =
                    listed(&Vec::from_iter((0..2_000).rev().map(time)), is_inclusive);
                assert_eq!((visited, missed), (2_000, 0), "{per_step} every {step} ms");
                assert!(requests <= 45, "{requests} requests for {per_step} every {step} ms");
                let shuffled = Vec::from_iter((0..2_000).map(|n| time(n * 761 % 2_000)));
                let (visited, missed, _) = listed(&shuffled, is_inclusive);
                assert_eq!((visited, missed), (2_000, 0), "unsorted, {per_step} every {step} ms");
            }
            let (visited, missed, _) =
                listed(&[&[START; 130][..], &[START - 5_000 * MILLISECOND]].concat(), is_inclusive);
            assert_eq!((visited, missed), (101, 30), "no span tells pins of the same moment apart");
        }
    }

    #[test]
    fn only_a_local_service_may_name_local_origins() {
        let peer = libp2p::PeerId::random();
        let [home, outside, named] = ["/ip4/192.168.1.1/tcp/80", "/ip4/1.2.3.4/tcp/4001", "/dnsaddr/a.test"]
            .map(|at| format!("{at}/p2p/{peer}"));
        let request = json!({
            "requestid": "1", "created": "2024-01-01T00:00:00.123Z", "pin": { "cid": "c", "meta": { "size": 7 } },
            "delegates": [home, "junk", "/ip4/1.2.3.4/tcp/1", outside, named],
        });
        let line = |is_local| line(serde_json::from_value(request.clone()).expect("a request"), is_local);
        assert_eq!(line(true)["origins"], json!([home, outside, named]));
        assert_eq!(line(false)["origins"], json!([outside, named]));
        assert_eq!(line(false)["metadata"], json!({ "size": "7" }));
    }
}
