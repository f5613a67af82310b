//! Requests for pins, as the pinning service API makes and ends them: see [`pinfold_state::RequestChange`].

use super::PinService;
use crate::pins::options::PinOptions;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::random;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{PublicBoard, PublicScope};
use pinfold_state::replacement::ReplacedClaim;
use pinfold_state::{version, Command, Pin, PinRequest, RequestChange, RequestId};

impl PinService {
    /// Adds a pin request, replacing `instead_of` if given. Returns the resulting pin and the request, which
    /// is the existing one if the client has only repeated it.
    ///
    /// # Errors
    /// As [`PinService::pin`]; NotFound when `instead_of` has ended.
    #[boxed]
    pub async fn request(
        &self,
        client: u16,
        cid: Cid,
        options: &PinOptions,
        mut instead_of: Option<RequestId>,
    ) -> Result<(Pin, PinRequest)> {
        self.local.check_writable()?;
        let mut pin = self.described(cid, options)?;
        let mut known = Vec::new();
        match self.local.find(&cid)? {
            // The existing pin has holders, and the leader adds more if the request needs them.
            Some(old) => (pin.allocations, known) = (old.allocations, old.requests),
            None => pin = self.placed(pin, None, &[]).await?,
        }
        let request = PinRequest {
            id: PinRequest::id_for(client, random::id()?),
            name: options.name.clone(),
            metadata: options.metadata.clone(),
            created: Timestamp::now(),
            replaced: Timestamp::ZERO,
        };
        let knows_clients = self.local.cluster_version() >= version::ENDING_MARKS;
        let is_repeated = |known: &&PinRequest| known.is_repeated_by(&request, knows_clients);
        if let Some((old, repeated)) = instead_of.zip(known.iter().find(is_repeated)) {
            self.local.catch_up().await?;
            // A repetition adds no request, so ending the one that it repeats would leave none. If the old one is
            // gone, the first attempt has replaced it.
            let exists = |pin: Pin| {
                if old.id == 0 {
                    pin.has_own_pin()
                } else {
                    pin.requests.iter().any(|known| known.id == old.id)
                }
            };
            if repeated.id == old.id || !self.local.find(&old.cid)?.is_some_and(exists) {
                instead_of = None;
            }
        }
        pin.requests = vec![request.clone()];
        let added = Box::new(pin.clone());
        match instead_of.filter(|old| old.cid != cid && self.keeps_replaced()) {
            Some(old) => {
                self.commit_replacement(old.cid, ReplacedClaim::Request(old.id), cid, Some(added)).await?
            }
            None => {
                _ = self
                    .local
                    .consensus
                    .propose(Command::Request(RequestChange::Add { pin: added, instead_of }))
                    .await?
            }
        }
        self.request_depth(cid).await?;
        // The request may be gone already, if somebody ended it concurrently.
        let Some(pin) = self.local.find(&cid)?.filter(|pin| !pin.requests.is_empty()) else {
            return Ok((pin, request));
        };
        let own = pin.requests.iter().find(|known| known.id == request.id);
        let kept = own.or_else(|| pin.requests.iter().rfind(is_repeated));
        let kept = kept.cloned().unwrap_or(request);
        Ok((pin, kept))
    }

    /// The last reported addresses of the IPFS nodes of a pin's holders.
    pub fn ipfs_addresses(&self, pin: &Pin) -> Vec<String> {
        let readings = self.metrics.readings.lock();
        let members = self.local.consensus.members();
        let holders = members.iter().filter(|member| member.is_to_hold(pin));
        let nodes = holders.filter_map(|member| readings.last_ping(&member.peer_id));
        // Outside clients can reach only the public addresses, which are listed only for public content.
        let public = |board: &PublicBoard| pin.mark().unwrap_or(board.scope == PublicScope::All);
        nodes
            .flat_map(|node| {
                node.public
                    .filter(public)
                    .into_iter()
                    .flat_map(|board| board.addresses)
                    .chain(node.ipfs_addresses)
            })
            .collect()
    }

    /// Ends a request, and the pin when nobody else wants it.
    #[boxed]
    pub async fn end_request(&self, which: RequestId) -> Result<()> {
        self.end_claim(Command::Request(RequestChange::End(which))).await
    }

    /// Commits a command that ends a claim.
    pub async fn end_claim(&self, command: Command) -> Result<()> {
        self.local.check_writable()?;
        self.local.consensus.propose(command).await?;
        self.claim_ended.notify();
        Ok(())
    }
}
