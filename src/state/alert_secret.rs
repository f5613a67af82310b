//! Where the cluster's alerts go. The settings hold passwords, so they are in the vault and the log has their
//! fingerprint.

use super::codec::FORMAT_13;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::roster::Fingerprint;
use super::transaction::{ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Kind, Result};

const KEY: &[u8] = b"alerts";
const SET: CommandTag = (FORMAT_13, 0);

/// `None` turns the alerts off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertSecret(pub Option<Fingerprint>);

impl AlertSecret {
    pub fn read(store: &dyn StateStore) -> Result<Option<Fingerprint>> {
        let decoded = store.get(Table::Meta, KEY)?.map(|row| record::decode(FORMAT_13, &row));
        decoded.transpose().map_err(|fault| fault.into_error("the alert settings", Kind::Corrupt))
    }
}

impl CommandFamily for AlertSecret {
    type Model = ();
    const FORMAT: u8 = FORMAT_13;

    fn encode(&self) -> Vec<u8> {
        family::encode(SET, &self.0)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == SET).then(|| encoded.fields().map(AlertSecret)).transpose()
    }

    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn needs(&self) -> u16 {
        version::ALERTS
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        txn.put(Table::Meta, KEY.to_vec(), self.0.map(|secret| record::encode(FORMAT_13, &secret)))?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_bytes_never_change() {
        assert_eq!(AlertSecret(None).encode(), [13, 0, 0]);
        assert_eq!(AlertSecret(Some([7; 32])).encode(), [&[13, 0, 1][..], &[7; 32]].concat());
    }
}
