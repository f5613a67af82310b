//! The name under `.local` at which one live board answers for the whole cluster.

use super::codec::FORMAT_10;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

/// Longest label of a host name (RFC 1035).
const MAX_LABEL: usize = 63;
const KEY: &[u8] = b"cluster_name";
const SET: CommandTag = (FORMAT_10, 1);

/// The cluster's name, and the command that sets it. From [`version::ROLES`] on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterName {
    /// Without `.local`.
    pub label: String,
    /// When it was set, in Unix nanoseconds. Of two clusters with one name, the earlier keeps it.
    pub since: i64,
    /// Whether a person chose it. Only a person replaces such a name.
    pub is_chosen: bool,
}

impl ClusterName {
    /// `None` until the web page is opened for the first time.
    pub fn read(store: &dyn StateStore) -> Result<Option<ClusterName>> {
        store.get(Table::Meta, KEY)?.as_deref().map(decode).transpose()
    }
}

fn decode(row: &[u8]) -> Result<ClusterName> {
    record::decode(FORMAT_10, row).map_err(|fault| fault.into_error("the cluster's name", Kind::Corrupt))
}

impl CommandFamily for ClusterName {
    type Model = ();
    const FORMAT: u8 = FORMAT_10;

    fn encode(&self) -> Vec<u8> {
        family::encode(SET, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == SET).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        if !(1..=MAX_LABEL).contains(&self.label.len()) {
            return Err(Error::invalid(format!("the cluster's name must have 1 to {MAX_LABEL} characters")));
        }
        Ok(())
    }

    fn needs(&self) -> u16 {
        version::ROLES
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let present = txn.get(Table::Meta, KEY)?.as_deref().map(decode).transpose()?;
        if self.is_chosen || present.is_none_or(|name| !name.is_chosen) {
            txn.put(Table::Meta, KEY.to_vec(), Some(record::encode(FORMAT_10, &self)))?;
        }
        Ok((Outcome::Done, Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::{Applied, Command, StateMachine};
    use std::sync::Arc;

    #[test]
    fn only_a_person_replaces_a_chosen_name() {
        let store = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(store.clone()).unwrap();
        let steps =
            [("a", false, "a"), ("b", false, "b"), ("c", true, "c"), ("d", false, "c"), ("e", true, "e")];
        for (index, (label, is_chosen, then)) in (1..).zip(steps) {
            let command = Command::Name(ClusterName { label: label.into(), since: 1, is_chosen });
            machine.apply_entry(Applied { index, term: 1 }, &command.encode()).unwrap().0.unwrap();
            assert_eq!(ClusterName::read(&*store).unwrap().unwrap().label, then);
        }
    }

    #[test]
    fn its_bytes_never_change() {
        let name = ClusterName { label: "a".into(), since: 2, is_chosen: true };
        assert_eq!(Command::Name(name.clone()).encode(), [10, 1, 1, b'a', 4, 1]);
        assert_eq!(decode(&[10, 1, b'a', 4, 1]).unwrap(), name);
    }
}
