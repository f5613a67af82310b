//! The highest sequence number of each name that a pin follows, so that no pin goes back to an older version.

use super::{PublicNetwork, ResolvedPath};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::FOLLOW_KEY;
use pinfold_state::public::{FollowedNames, PublicChange};
use pinfold_state::{version, Pin, PinReader};

pub fn followed(pin: &Pin) -> Option<&str> {
    pin.metadata
        .get(FOLLOW_KEY)
        .map(String::as_str)
        .filter(|name| name.starts_with("/ipns/") && !pin.only_requested)
}

impl PublicNetwork {
    /// For a new pin that follows `name`. If no pin follows it yet, earlier records are forgotten: its
    /// publisher may have started counting again.
    pub(super) async fn begin_following(&self, name: &str, target: &ResolvedPath) -> Result<()> {
        self.local.catch_up().await?;
        let reset = self.refuse_stale(target).is_err() && !self.has_follower(name).await?;
        self.note_sequences(target, reset).await
    }

    async fn has_follower(&self, name: &str) -> Result<bool> {
        let pins = PinReader::new(self.local.state.clone());
        let name = name.to_owned();
        runtime::unblock(move || {
            for pin in &pins {
                if followed(&pin?) == Some(name.as_str()) {
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await
    }

    fn refuse_stale(&self, target: &ResolvedPath) -> Result<()> {
        let known = FollowedNames::read(&*self.local.state)?;
        match target.sequences.iter().find(|(name, sequence)| *sequence < known.highest(name)) {
            None => Ok(()),
            Some((name, sequence)) => Err(Error::unavailable(format!(
                "the newest record found for /ipns/{name} is number {sequence}, but the cluster has seen number {}: try \
                 again later, or unpin it and follow it again if its publisher has started over",
                known.highest(name)
            ))),
        }
    }

    /// Commits the sequence numbers of the records that led to `target`. Lower ones are refused, unless they
    /// `reset`.
    pub async fn note_sequences(&self, target: &ResolvedPath, reset: bool) -> Result<()> {
        if self.local.cluster_version() < version::CLAIMS {
            return Ok(());
        }
        if !reset {
            self.refuse_stale(target)?;
        }
        let known = FollowedNames::read(&*self.local.state)?;
        for (name, sequence) in target.sequences.iter().cloned() {
            if sequence != known.highest(&name) {
                self.change_publicity(PublicChange::Seen { name, sequence, reset }).await?;
            }
        }
        Ok(())
    }
}
