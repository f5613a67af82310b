//! The certificate that all boards show for the cluster's name and its floating address.
//!
//! A browser without the authority accepts one certificate for each name, byte for byte, so the boards cannot
//! each sign their own. It names nothing that belongs to one board, and travels like the other secrets.

use super::users::AccountService;
use crate::naming;
use async_trait::async_trait;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::accounts::authority::{CertificateAuthority, IssuedCertificate};
use pinfold_peer::accounts::fingerprint;
use pinfold_state::{version, AddressChange, CertificateSecret, Command, SharedAddress};
use std::sync::Arc;
use std::time::Duration;

/// How often the certificate's expiry is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

impl AccountService {
    /// The certificate, if this board has it and it is good for the cluster's present addresses.
    pub fn shared_certificate(&self) -> Result<Option<IssuedCertificate>> {
        let shared = SharedAddress::read(&*self.local.state)?;
        let secret = shared.certificate_by(self.local.accounts().roster()?.authority);
        let secret = secret.and_then(|secret| self.local.accounts().vault.get(&secret));
        let issued = secret.as_deref().map(IssuedCertificate::parse).transpose()?;
        let hosts = naming::shared_hosts(&*self.local.state)?;
        Ok(issued.filter(|issued| issued.covers(&hosts)))
    }

    /// Issues a certificate if the cluster has none for its present authority and addresses. Only the leader
    /// renews one because of its dates: two boards with different clocks would keep replacing each other's.
    #[boxed]
    pub async fn renew_shared_certificate(&self) -> Result<()> {
        let local = &self.local;
        if local.cluster_version() < version::SHARED_ADDRESS || local.consensus.leader().is_none() {
            return Ok(());
        }
        let (shared, roster) = (SharedAddress::read(&*local.state)?, local.accounts().roster()?);
        let vault = &local.accounts().vault;
        let Some((by, authority)) = roster.authority.and_then(|by| Some((by, vault.get(&by)?))) else {
            return Ok(());
        };
        let current = match shared.certificate_by(Some(by)).map(|secret| vault.get(&secret)) {
            // The certificate exists but has not reached this board yet.
            Some(None) => return Ok(()),
            secret => secret.flatten().as_deref().map(IssuedCertificate::parse).transpose()?,
        };
        let hosts = naming::shared_hosts(&*local.state)?;
        if !local.leads() && current.as_ref().is_some_and(|current| current.covers(&hosts)) {
            return Ok(());
        }
        let renewed = runtime::unblock(move || {
            CertificateAuthority::parse(&authority)?.renew(current.as_ref(), &hosts, Timestamp::now())
        });
        let Some(issued) = renewed.await? else { return Ok(()) };
        let secret = serde_json::to_string(&issued).map_err(|error| Error::internal(error.to_string()))?;
        let next = CertificateSecret { secret: fingerprint(&secret), authority: by };
        let change = AddressChange::ReplaceCertificate { previous: shared.certificate, next };
        match self.secrets.commit_secret(secret, Command::Address(change)).await {
            // Another board won the race.
            Err(error) if error.kind() == Kind::Conflict => self.secrets.sync_vault().await,
            done => {
                done.inspect(|()| log::info!(target: "accounts", "the cluster's name has a new certificate"))
            }
        }
    }
}

/// Checks the expiry on a timer, because browsers may never visit the leader.
pub(super) struct CertificateRenewal(pub(super) Arc<AccountService>);

#[async_trait]
impl Worker for CertificateRenewal {
    fn name(&self) -> String {
        "certificate-renewal".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        runtime::sleep_approximately(CHECK_INTERVAL).await;
    }

    async fn work(&mut self) -> Result<()> {
        self.0.renew_shared_certificate().await
    }
}
