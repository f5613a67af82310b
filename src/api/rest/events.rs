//! `GET /events`: a live stream of pin changes and notices.
//!
//! The format is server-sent events or JSON lines. An event's id consists of its position in the log, which
//! is the same on all boards, and a tag for the cluster; `Last-Event-ID` or `?after=` resumes after it.
//! Notices are not in the log and have no id; the initial `ready` event lists the current ones.

use super::{switch, Rest, RestCall};
use crate::http::Response;
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{HeaderMap, HeaderName, HeaderValue, ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::{Cluster, ClusterEvent, LogPosition, Subscription, SubscriptionStart};
use pinfold_files::Files;
use pinfold_state::tree::mirrors::WORKING_DATA;
use pinfold_state::{Event as StateEvent, Member, Pin};
use serde::Serialize;
use serde_json::{json, Value};
use std::time::Duration;

/// After this much silence a heartbeat is sent, so that both ends can detect a dead connection.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Sent by `EventSource` when it reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Tells nginx not to buffer the response, which would delay events.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const LINES: &str = "application/x-ndjson";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventFormat {
    /// `text/event-stream`.
    Stream,
    /// A JSON object on each line.
    Lines,
}

#[derive(Serialize)]
struct PinData<'a> {
    cid: String,
    name: &'a str,
    /// The names of the boards that it is, or was, allocated to.
    boards: Vec<String>,
    /// Their peer ids; empty when it is on all boards.
    allocations: Vec<String>,
    /// Whether it was removed because it expired.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
}

impl Rest {
    pub(super) async fn events(&self, call: &RestCall) -> Result<Response> {
        let form = EventFormat::of(call)?;
        let mark = mark(self.cluster.local().consensus().status().cluster_id);
        let subscription = self.cluster.events().subscribe(start(call, &mark)?).await?;
        let writer = EventWriter {
            cluster: self.cluster.clone(),
            files: self.files(call),
            of_files: switch(call, "files")?,
            form,
            mark,
        };
        let ready_event = writer.ready_event(&subscription);
        let rest = stream::unfold((subscription, writer), |(mut subscription, writer)| async move {
            let heartbeat = async {
                runtime::sleep(HEARTBEAT).await;
                Some(Vec::new())
            };
            let batch = smol::future::or(subscription.next(), heartbeat).await?;
            let text = match batch.is_empty() {
                true => writer.form.heartbeat().to_owned(),
                false => writer.render(&batch),
            };
            Some((text, (subscription, writer)))
        });
        let all = futures::StreamExt::chain(stream::iter([ready_event]), rest);
        let frames = futures::StreamExt::map(all, |text| Ok(Frame::data(Bytes::from(text))));
        let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
        let kind = if form == EventFormat::Lines { LINES } else { "text/event-stream" };
        let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-store"), (BUFFERING, "no")];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        Ok(response)
    }
}

impl EventFormat {
    fn of(call: &RestCall) -> Result<EventFormat> {
        let accepts = |headers: &HeaderMap| {
            headers
                .get_all(ACCEPT)
                .iter()
                .any(|value| value.to_str().is_ok_and(|value| value.contains(LINES)))
        };
        match call.query.get("format") {
            Some("lines") => Ok(EventFormat::Lines),
            Some(other) => Err(Error::invalid(format!(
                "unknown format={other}: use format=lines for JSON lines, or omit it for an event stream"
            ))),
            None if accepts(&call.headers) => Ok(EventFormat::Lines),
            None => Ok(EventFormat::Stream),
        }
    }

    fn heartbeat(self) -> &'static str {
        match self {
            EventFormat::Stream => ":\n\n",
            EventFormat::Lines => "\n",
        }
    }

    fn write(self, out: &mut String, id: Option<&str>, event: &str, data: &Value) {
        match self {
            EventFormat::Stream => {
                let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
                *out += &format!("{id}event: {event}\ndata: {data}\n\n");
            }
            EventFormat::Lines => {
                let mut line = json!({ "event": event, "data": data });
                if let Some(id) = id {
                    line["id"] = id.into();
                }
                *out += &format!("{line}\n");
            }
        }
    }
}

/// The cluster's tag in event ids. Log positions mean nothing in another cluster.
fn mark(cluster: u64) -> String {
    format!("{:08x}", cluster >> 32)
}

/// Where the subscription starts. The header overrides `after`, because a browser reconnects with its
/// original URL.
fn start(call: &RestCall, mark: &str) -> Result<SubscriptionStart> {
    if let Some(id) = call.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
        // An error would keep a browser from ever trying again.
        return Ok(id.to_str().ok().and_then(|id| read_id(id, mark)).unwrap_or(SubscriptionStart::Unknown));
    }
    match call.query.get("after").filter(|id| !id.is_empty()) {
        None => Ok(SubscriptionStart::Now),
        Some(id) => read_id(id, mark).ok_or_else(|| {
            Error::invalid(format!("after={id} is not an event id; event ids look like 1045.{mark}.0"))
        }),
    }
}

/// Parses `ENTRY.MARK.STEP`. Trailing parts are optional; without a step, the position is after the whole
/// entry.
fn read_id(id: &str, mark: &str) -> Option<SubscriptionStart> {
    let number =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    let mut parts = id.trim().splitn(3, '.');
    let index = number(parts.next()?)?;
    let of = parts.next();
    let step = match parts.next() {
        Some(step) => u32::try_from(number(step)?).ok()?,
        None => LogPosition::LAST,
    };
    Some(if of.is_none_or(|of| of == mark) {
        SubscriptionStart::Behind(LogPosition { index, step })
    } else {
        SubscriptionStart::Unknown
    })
}

struct EventWriter {
    cluster: Cluster,
    files: Files,
    /// Whether changes of files are wanted.
    of_files: bool,
    form: EventFormat,
    mark: String,
}

impl EventWriter {
    fn id(&self, place: LogPosition) -> String {
        match place.step {
            LogPosition::LAST => format!("{}.{}", place.index, self.mark),
            step => format!("{}.{}.{step}", place.index, self.mark),
        }
    }

    /// A notice without the CIDs of files that the caller may not see.
    fn redacted(&self, notice: &Value) -> Value {
        serde_json::from_str(&self.files.redacted(&notice.to_string())).unwrap_or_default()
    }

    /// The `ready` event, with this board's name and the current notices.
    fn ready_event(&self, subscription: &Subscription) -> String {
        let mut out = String::new();
        let members = self.cluster.local().consensus().members();
        let me = members.iter().find(|member| member.peer_id == self.cluster.local().me()).map(label);
        let lasting = subscription.lasting().into_iter().filter(|_| !self.files.principal().is_limited());
        let notices: Vec<Value> = lasting.map(|notice| self.redacted(&notice)).collect();
        let data = json!({ "board": me, "notices": notices });
        self.form.write(&mut out, Some(&self.id(subscription.place())), "ready", &data);
        out
    }

    fn render(&self, batch: &[ClusterEvent]) -> String {
        let (members, mut out) = (self.cluster.local().consensus().members(), String::new());
        for event in batch {
            match event {
                ClusterEvent::Change(place, StateEvent::File(file)) => {
                    if self.of_files && self.files.may_receive(file) {
                        self.form.write(&mut out, Some(&self.id(*place)), "file", &json!(file));
                    }
                }
                ClusterEvent::Change(..) | ClusterEvent::Notice(_) if self.files.principal().is_limited() => {
                }
                // Hide only unnamed pins. A named one was added for all to see, even if its entries are
                // already gone or do not exist yet.
                ClusterEvent::Change(_, event)
                    if event.pin().is_some_and(|pin| {
                        ["", WORKING_DATA].contains(&&*pin.name) && !self.files.shows(pin)
                    }) => {}
                ClusterEvent::Change(place, event) => {
                    if let Some((name, data)) = change(event, &members) {
                        self.form.write(&mut out, Some(&self.id(*place)), name, &data);
                    }
                }
                ClusterEvent::Notice(notice) => {
                    self.form.write(&mut out, None, "notice", &self.redacted(notice))
                }
                ClusterEvent::Missed(place) => {
                    let what =
                        "too many events have passed for this board to remember: fetch the full pin list \
                        again (GET /allocations)";
                    self.form.write(&mut out, Some(&self.id(*place)), "missed", &json!({ "message": what }));
                }
            }
        }
        out
    }
}

/// A board's name, or its peer id if it has none.
fn label(member: &Member) -> String {
    match member.name.as_str() {
        "" => member.peer_id.to_string(),
        name => name.to_owned(),
    }
}

/// The event name and data for a pin change.
fn change(event: &StateEvent, members: &[Member]) -> Option<(&'static str, Value)> {
    let name = match event {
        StateEvent::Pinned(_) => "put",
        StateEvent::Moved(_) => "moved",
        StateEvent::Unpinned(_) | StateEvent::Expired(_) => "removed",
        StateEvent::File(_)
        | StateEvent::MembersChanged
        | StateEvent::TrustChanged
        | StateEvent::Replaced => return None,
    };
    let pin: &Pin = event.pin()?;
    let holders = members.iter().filter(|member| member.is_to_hold(pin));
    let data = PinData {
        cid: pin.cid.to_string(),
        name: &pin.name,
        boards: holders.map(label).collect(),
        allocations: pin.allocations.iter().map(ToString::to_string).collect(),
        expired: matches!(event, StateEvent::Expired(_)),
    };
    Some((name, serde_json::to_value(data).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_far_as_it_goes() {
        let behind = |index, step| Some(SubscriptionStart::Behind(LogPosition { index, step }));
        assert_eq!(read_id("1045.0badcafe.3", "0badcafe"), behind(1045, 3));
        assert_eq!(read_id("1045.0badcafe", "0badcafe"), behind(1045, LogPosition::LAST));
        assert_eq!(read_id("1045", "0badcafe"), behind(1045, LogPosition::LAST));
        assert_eq!(
            read_id("1045.00000000.3", "0badcafe"),
            Some(SubscriptionStart::Unknown),
            "another cluster's"
        );
        for bad in ["", ".", "+1", "-1", "a", "1.0badcafe.", "1.0badcafe.2.3", "99999999999999999999"] {
            assert_eq!(read_id(bad, "0badcafe"), None, "{bad}");
        }
    }

    #[test]
    fn a_name_is_no_event_of_its_own() {
        let mut out = String::new();
        let data = json!({ "name": "a\r\n\r\nevent: removed\u{2028}" });
        EventFormat::Stream.write(&mut out, Some("1.0.x"), "put", &data);
        assert_eq!(out.lines().count(), 4, "{out}");
        assert!(out.starts_with("id: 1.0.x\nevent: put\ndata: {") && out.ends_with("}\n\n"), "{out}");
    }
}
