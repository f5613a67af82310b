//! The Kubos in which members have pinned. A member's pins can outlast its use of a Kubo, and its own memory of that
//! use: the board may get a new card. See decision 63.

use super::codec::FORMAT_22;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::tree::Lookup;
use super::{version, Event, Outcome};
use crate::store::{record, Table};
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

/// Key prefix in [`Table::Meta`]; the Kubo's peer id follows.
const PREFIX: &str = "kubo/";
const NOTE: CommandTag = (FORMAT_22, 0);
/// Longest peer id, as text.
const MAX_ID: usize = 128;
/// Far more Kubos than a cluster uses in its life.
const MAX_LISTED: usize = 4_096;

/// One peer's uninterrupted use of one Kubo, and the command that notes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KuboUse {
    /// The Kubo's peer id.
    pub kubo: String,
    /// A random number that tells this use from all others.
    pub id: u64,
}

/// The ids of all uses of a Kubo.
pub fn uses_of(state: &impl Lookup, kubo: &str) -> Result<Vec<u64>> {
    let row = if kubo.len() > MAX_ID { None } else { state.row(&key(kubo))? };
    row.map_or(Ok(Vec::new()), |row| record::decode(FORMAT_22, &row))
        .map_err(|fault| fault.into_error("the list of a Kubo's uses", Kind::Corrupt))
}

/// The peer ids of the Kubos that have a use.
pub fn used_kubos(state: &impl Lookup) -> Result<Vec<String>> {
    let rows = state.rows(PREFIX.as_bytes(), b"", MAX_LISTED)?;
    Ok(rows.into_iter().map(|(kubo, _)| String::from_utf8_lossy(&kubo).into_owned()).collect())
}

fn key(kubo: &str) -> Vec<u8> {
    [PREFIX, kubo].concat().into_bytes()
}

impl CommandFamily for KuboUse {
    type Model = ();
    const FORMAT: u8 = FORMAT_22;

    fn encode(&self) -> Vec<u8> {
        family::encode(NOTE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == NOTE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        if !(1..=MAX_ID).contains(&self.kubo.len()) {
            return Err(Error::invalid(format!("a Kubo's peer id must have 1 to {MAX_ID} characters")));
        }
        Ok(())
    }

    fn needs(&self) -> u16 {
        version::SPLIT_MARKS
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut ids = uses_of(&*txn, &self.kubo)?;
        if !ids.contains(&self.id) {
            ids.push(self.id);
            txn.put(Table::Meta, key(&self.kubo), Some(record::encode(FORMAT_22, &ids)))?;
        }
        Ok((Outcome::Done, Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::store::StateStore as _;
    use crate::tree::Tree;
    use crate::{Applied, Command, StateMachine};
    use std::sync::Arc;

    #[test]
    fn each_use_is_listed_once_and_its_bytes_never_change() {
        let store = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(store.clone()).unwrap();
        let note = |kubo: &str, id| Command::Kubo(KuboUse { kubo: kubo.into(), id }).encode();
        for (index, (kubo, id)) in (1..).zip([("a", 7), ("b", 8), ("a", 9), ("a", 7)]) {
            machine.apply_entry(Applied { index, term: 1 }, &note(kubo, id)).unwrap().0.unwrap();
        }
        let uses = ["a", "b", "c"].map(|kubo| uses_of(&Tree(store.clone()), kubo).unwrap());
        assert_eq!(uses, [vec![7, 9], vec![8], vec![]]);
        assert_eq!(used_kubos(&Tree(store.clone())).unwrap(), ["a", "b"]);
        assert_eq!(note("a", 7), [22, 0, 1, b'a', 7]);
        assert_eq!(store.get(Table::Meta, b"kubo/a").unwrap().unwrap(), [22, 2, 7, 9]);
    }
}
