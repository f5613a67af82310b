//! `POST /ipfs/gc`. Its answer is one JSON object that names every removed block, so it is written while they
//! are removed.

use super::{as_json, Rest, RestCall};
use crate::http::Response;
use futures::stream::{self, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::json::append_text;
use pinfold_state::Member;

impl Rest {
    pub(super) async fn collect_garbage(&self, call: &RestCall) -> Result<Response> {
        let batches = self.pins(call)?.collect_garbage(call.query.local()).await?;
        let mut report = GcReport { out: br#"{"peer_map":{"#.to_vec(), ..GcReport::default() };
        let frames = batches.map(Some).chain(stream::iter([None])).map(move |batch| {
            match batch {
                Some((member, cids)) => report.add(&member, cids)?,
                None => report.close_peer().map(|_| report.out.extend(b"}}\n"))?,
            }
            Ok(Frame::data(std::mem::take(&mut report.out).into()))
        });
        Ok(as_json(Response::new(StreamBody::new(frames).boxed_unsync())))
    }
}

#[derive(Default)]
struct GcReport {
    out: Vec<u8>,
    /// The peer whose list of keys is being written.
    peer: Option<PeerId>,
    has_keys: bool,
    error: Option<Error>,
}

impl GcReport {
    fn add(&mut self, member: &Member, cids: Result<Vec<String>>) -> Result<()> {
        if self.peer != Some(member.peer_id) {
            let (comma, id) = (if self.close_peer()? { "," } else { "" }, member.peer_id);
            self.text(
                &format!(r#"{comma}"{id}":{{"peer":"{id}","peername":"#),
                &member.name,
                r#","keys":["#,
            )?;
            (self.peer, self.has_keys) = (Some(id), false);
        }
        for cid in cids.iter().flatten() {
            self.out.extend(std::mem::replace(&mut self.has_keys, true).then_some(b','));
            self.text(r#"{"key":"#, cid, "}")?;
        }
        self.error = cids.err();
        Ok(())
    }

    /// Closes the current peer's object, and returns whether one was open.
    fn close_peer(&mut self) -> Result<bool> {
        match (self.peer.take(), self.error.take()) {
            (None, _) => return Ok(false),
            (_, None) => self.out.extend(b"]}"),
            (_, Some(error)) => self.text(r#"],"error":"#, &error.to_string(), "}")?,
        }
        Ok(true)
    }

    fn text(&mut self, before: &str, text: &str, after: &str) -> Result<()> {
        self.out.extend(before.as_bytes());
        append_text(&mut self.out, text).map(|()| self.out.extend(after.as_bytes()))
    }
}
