//! What the boards need to answer at one address: a floating address, and which certificate they all show.

use super::codec::FORMAT_12;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::roster::Fingerprint;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

const KEY: &[u8] = b"shared_address";
const CHANGE: CommandTag = (FORMAT_12, 0);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedAddress {
    /// An address that another program, such as keepalived, moves between the boards.
    pub floating: Option<IpAddr>,
    pub certificate: Option<CertificateSecret>,
}

/// A certificate in the boards' vaults, and the authority that has issued it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSecret {
    pub secret: Fingerprint,
    pub authority: Fingerprint,
}

/// From [`version::SHARED_ADDRESS`] on. Variants are encoded by index, so new ones must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressChange {
    SetFloating(Option<IpAddr>),
    /// A compare-and-set on `previous`: if two boards issue a certificate at once, only one succeeds.
    ReplaceCertificate {
        previous: Option<CertificateSecret>,
        next: CertificateSecret,
    },
}

impl SharedAddress {
    pub fn read(store: &dyn StateStore) -> Result<SharedAddress> {
        decode(store.get(Table::Meta, KEY)?)
    }

    /// The fingerprint of the certificate's secret, if `authority` issued the certificate.
    pub fn certificate_by(&self, authority: Option<Fingerprint>) -> Option<Fingerprint> {
        self.certificate.filter(|known| Some(known.authority) == authority).map(|known| known.secret)
    }
}

fn decode(row: Option<Vec<u8>>) -> Result<SharedAddress> {
    let Some(row) = row else { return Ok(SharedAddress::default()) };
    record::decode(FORMAT_12, &row).map_err(|fault| fault.into_error("the cluster's address", Kind::Corrupt))
}

impl CommandFamily for AddressChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_12;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn needs(&self) -> u16 {
        version::SHARED_ADDRESS
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut shared = decode(txn.get(Table::Meta, KEY)?)?;
        match self {
            AddressChange::SetFloating(address) => shared.floating = address,
            AddressChange::ReplaceCertificate { previous, next } if shared.certificate == previous => {
                shared.certificate = Some(next);
            }
            AddressChange::ReplaceCertificate { .. } => {
                return Err(ApplyError::Answer(Error::conflict(
                    "another board has just renewed the cluster's certificate",
                )));
            }
        }
        txn.put(Table::Meta, KEY.to_vec(), Some(record::encode(FORMAT_12, &shared)))?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::{Applied, Command, StateMachine};
    use std::sync::Arc;

    fn certificate(byte: u8) -> CertificateSecret {
        CertificateSecret { secret: [byte; 32], authority: [9; 32] }
    }

    #[test]
    fn of_two_certificates_that_replace_the_same_one_the_first_counts() {
        let store = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(store.clone()).unwrap();
        for (index, (previous, next, then)) in (1..).zip([(None, 1, 1), (None, 2, 1), (Some(1), 3, 3)]) {
            let change = AddressChange::ReplaceCertificate {
                previous: previous.map(certificate),
                next: certificate(next),
            };
            let outcome = machine
                .apply_entry(Applied { index, term: 1 }, &Command::Address(change).encode())
                .unwrap()
                .0;
            assert_eq!(outcome.is_ok(), next == then);
            assert_eq!(SharedAddress::read(&*store).unwrap().certificate_by(Some([9; 32])), Some([then; 32]));
        }
        assert_eq!(SharedAddress::read(&*store).unwrap().certificate_by(Some([8; 32])), None);
    }

    #[test]
    fn its_bytes_never_change() {
        let floating = Some(IpAddr::from([10, 0, 0, 9]));
        assert_eq!(
            Command::Address(AddressChange::SetFloating(floating)).encode(),
            [12, 0, 0, 1, 0, 10, 0, 0, 9]
        );
        let change = AddressChange::ReplaceCertificate { previous: None, next: certificate(1) };
        assert_eq!(Command::Address(change).encode(), [&[12, 0, 1, 0][..], &[1; 32], &[9; 32]].concat());
        let row = [&[12, 1, 0, 10, 0, 0, 9, 1][..], &[1; 32], &[9; 32]].concat();
        assert_eq!(decode(Some(row)).unwrap(), SharedAddress { floating, certificate: Some(certificate(1)) });
    }
}
