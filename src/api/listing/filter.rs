//! Filters for listings of pin requests.

use pinfold_base::clock::Timestamp;
use pinfold_base::input::login::composed;
use pinfold_cluster::RequestStatus;
use pinfold_files::PinView;
use pinfold_state::tree::Viewer;
use pinfold_state::Pin;
use std::collections::BTreeMap;

/// A shorter search text would match too many CIDs by chance.
const MIN_PART_OF_CID: usize = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameMatching {
    /// Whether a substring matches.
    pub(crate) partial: bool,
    /// Whether matching is case-insensitive.
    pub(crate) folded: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestFilter {
    /// In lower case if matching is case-insensitive.
    pub(crate) name: Option<(String, NameMatching)>,
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) statuses: Vec<RequestStatus>,
    pub(crate) after: Option<Timestamp>,
    /// Also lists the added entries that this viewer may see. It is part of the cache key, so no other viewer
    /// gets this listing.
    pub(crate) files_of: Option<Viewer>,
    /// Whether the listing is shown together with the top-level files.
    pub(crate) beside_files: bool,
    /// Whether `name` may also be a part of the CID.
    pub(crate) searches_cids: bool,
    /// Only pins that are marked public.
    pub(crate) only_marked: bool,
}

impl RequestFilter {
    /// Whether a request's name, metadata and creation time match.
    pub(crate) fn takes(&self, name: &str, metadata: &BTreeMap<String, String>, created: Timestamp) -> bool {
        let is_named = self.name.as_ref().is_none_or(|(wanted, how)| {
            let folded = how.folded.then(|| composed(&name.to_lowercase()).into_owned());
            let name = folded.as_deref().unwrap_or(name);
            if how.partial {
                name.contains(wanted)
            } else {
                name == wanted
            }
        });
        is_named
            && self.meta.iter().all(|(key, value)| metadata.get(key) == Some(value))
            && self.after.is_none_or(|after| created > after)
    }

    pub(super) fn accepts_status(&self, request_status: RequestStatus) -> bool {
        self.statuses.contains(&request_status)
    }

    fn matches_cid(&self, pin: &Pin) -> bool {
        self.searches_cids
            && self.name.as_ref().is_some_and(|(text, _)| {
                text.len() >= MIN_PART_OF_CID
                    && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
                    && pin.cid.to_string().to_ascii_lowercase().contains(text)
            })
    }

    /// The creation times of a pin's matching requests. Older versions of a name are never listed, and
    /// replaced pins only in a search.
    pub(super) fn of(&self, pin: &Pin, pins: &PinView) -> Vec<Timestamp> {
        if self.only_marked && pin.mark() != Some(true) {
            return Vec::new();
        }
        let uncovered = pins.without_upper_pin(pin);
        let pin = uncovered.as_ref().unwrap_or(pin);
        // Pinning a file does not list it a second time.
        let is_listed_as_file = self.beside_files && !pin.name.is_empty() && pins.has_matching_file(pin);
        let is_own = !pin.only_requested && !is_listed_as_file;
        let own = (is_own || self.files_of.is_some() && pins.is_listed_entry(pin))
            .then(|| (&pin.name, &pin.metadata, pin.created()));
        let in_force = pin
            .requests
            .iter()
            .filter(|request| !request.is_replaced() || self.searches_cids && request.successor().is_some());
        let asked = in_force.map(|request| (&request.name, &request.metadata, request.created));
        let all = own.into_iter().chain(asked);
        all.filter(|(name, metadata, at)| self.takes(name, metadata, *at) || self.matches_cid(pin))
            .map(|(_, _, at)| at)
            .collect()
    }
}
