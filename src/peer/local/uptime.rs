//! How long the members' machines have been running. Setting the date does not change that, nor does
//! restarting pinfold.

use super::LocalPeer;
use crate::accounts::fingerprint;
use crate::rpc::Handlers;
use futures::future::join_all;
use nix::time::ClockId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::{boot, random};
use pinfold_net::rpc::Method;
use pinfold_state::timers::Uptime;
use std::sync::LazyLock;
use std::time::Duration;

const UPTIME: Method<(), Uptime> = Method::of_members("cluster.uptime", Duration::from_secs(2));

/// If the kernel provides no boot id, every start counts as a reboot.
static BOOT_ID: LazyLock<Result<String>> =
    LazyLock::new(|| boot::id().map_or_else(|| Ok(random::id()?.to_string()), |id| Ok(id.to_owned())));

pub(super) fn answers(calls: &Handlers<'_, LocalPeer>) {
    calls.one(&UPTIME, |local, _, ()| Box::pin(async move { local.uptime() }));
}

impl LocalPeer {
    pub fn uptime(&self) -> Result<Uptime> {
        // Containers share the boot id of their host, but not always its uptime.
        let hash = fingerprint(&format!("{} {}", self.me, BOOT_ID.clone()?));
        let time = ClockId::CLOCK_BOOTTIME
            .now()
            .map_err(|error| Error::io(format!("cannot read the uptime: {error}")))?;
        Ok(Uptime { boot: u64::from_be_bytes(std::array::from_fn(|at| hash[at])), time: time.into() })
    }

    /// The uptimes of this peer and then of the others in reach.
    #[boxed]
    pub(crate) async fn uptimes(&self) -> Result<Vec<Uptime>> {
        let mut others = self.consensus.members();
        others.retain(|member| member.peer_id != self.me && self.consensus.answers(member));
        let own = self.uptime()?;
        let answers = join_all(others.iter().map(|member| self.rpc.ask(member.peer_id, &UPTIME, &()))).await;
        Ok([own].into_iter().chain(answers.into_iter().flatten()).collect())
    }
}
