//! The command's questions to the cluster.

use super::source::KuboPin;
use hyper::Method;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Client;
use pinfold_cluster::backup::kubo::{CopyCheck, KeptBy, PinFinding, PinSurvey};
use pinfold_state::tree::StoredCid;
use serde::de::DeserializeOwned;
use serde_json::{json, Value};

#[derive(Clone, Copy)]
pub(super) struct Destination<'a> {
    pub client: &'a Client,
    /// The Kubo's peer id.
    pub source: &'a str,
    /// The Kubo was a board's node, and nothing tells which pins that board had made. Any that the cluster lacks
    /// may be a deleted private file's.
    pub presumes_ended: bool,
}

impl Destination<'_> {
    pub fn post<T: DeserializeOwned>(self, route: &str, body: &Value) -> Outcome<T> {
        let answer = self.client.call_with(&Method::POST, route, body)?.unwrap_or_default();
        serde_json::from_value(answer)
            .map_err(|error| Failure::Transport(format!("unexpected answer to POST {route}: {error}")))
    }

    pub fn survey(self, check: Option<CopyCheck>, pins: &[KuboPin]) -> Outcome<Vec<PinFinding>> {
        self.survey_cids(check, pins.iter().map(|pin| (pin.cid, pin.is_direct)).collect())
    }

    /// Keeps content that gets no lasting claim from being read by its CID.
    pub fn hide(self, pins: Vec<(StoredCid, bool)>) -> Outcome {
        if pins.is_empty() {
            return Ok(());
        }
        let survey = PinSurvey { source: self.source.to_owned(), check: None, pins, hide: true };
        self.post::<Value>("/kubo/pins", &json!(survey)).map(drop)
    }

    pub fn survey_cids(
        self,
        check: Option<CopyCheck>,
        pins: Vec<(StoredCid, bool)>,
    ) -> Outcome<Vec<PinFinding>> {
        let count = pins.len();
        let mut findings: Vec<PinFinding> = self.post(
            "/kubo/pins",
            &json!(PinSurvey { source: self.source.to_owned(), check, pins, hide: false }),
        )?;
        for finding in findings.iter_mut().filter(|_| self.presumes_ended) {
            finding.has_ended |= matches!(finding.kept_by, KeptBy::Nothing | KeptBy::Restore);
        }
        (findings.len() == count)
            .then_some(findings)
            .ok_or_else(|| Failure::Transport("the answer to POST /kubo/pins is incomplete".into()))
    }
}
