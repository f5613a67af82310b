//! Named tokens: random strings that are shown once. Boards keep only a hash, so a stolen card reveals none.

use super::{fingerprint, missing, Accounts};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::random;
use pinfold_base::runtime::Notify;
use pinfold_state::roster::{Fingerprint, Roster, Token};
use std::collections::BTreeMap;

const PREFIX: &str = "pinfold_";
const RANDOM_BYTES: usize = 24;
/// A token's last use is replicated at most this often (in seconds): a busy script must not wear out the
/// cards.
const REPLICATE_USE: i64 = 3_600;
/// How far a clock may lag behind that of the board that created a token, in seconds.
const MAX_CLOCK_SKEW: i64 = 24 * 3_600;

/// Generates a token. One digit is replaced by a dot, because rclone mistakes a pure base64url password for
/// one that it has obscured itself.
pub fn generate() -> Result<String> {
    let mut digits = HEXLOWER.encode(&random::bytes::<RANDOM_BYTES>()?);
    digits.replace_range(RANDOM_BYTES..=RANDOM_BYTES, ".");
    Ok(format!("{PREFIX}{digits}"))
}

pub fn is_token(text: &str) -> bool {
    text.strip_prefix(PREFIX).is_some_and(|rest| rest.len() == 2 * RANDOM_BYTES)
}

/// What the vault keeps of a token.
pub fn hash(token: &str) -> String {
    HEXLOWER.encode(&fingerprint(token))
}

impl Accounts {
    /// The token whose [`hash`] has this fingerprint, if it is valid now.
    pub fn token(&self, secret: &Fingerprint) -> Result<Token> {
        let roster = self.roster()?;
        let now = self.clock.now();
        let token = roster.tokens.values().find(|token| token.secret == *secret);
        let token = token.ok_or_else(|| Error::unauthorized("unauthorized: invalid token"))?;
        match token.expires {
            Some(expires) if now.secs >= expires => {
                Err(Error::unauthorized(format!("unauthorized: the token {:?} has expired; create a new one", token.name)))
            }
            Some(_) if now.secs + MAX_CLOCK_SKEW < token.created => Err(Error::unavailable(format!(
                "this board's clock is wrong ({}), so it cannot tell whether the token has expired: set its clock",
                now.plain()
            ))),
            // Require the secret too: a witness can write to the log while it leads, so the log alone must
            // not grant access.
            _ if self.vault.get(secret).is_none() => Err(missing("this token", "`pinfold token add`")),
            _ => Ok(token.clone()),
        }
    }
}

/// When each token was last used at this board.
#[derive(Default)]
pub struct TokenUsage {
    last: Mutex<BTreeMap<Fingerprint, i64>>,
    /// Notified when [`TokenUsage::unreplicated`] has something.
    pub news: Notify,
}

impl TokenUsage {
    pub fn note(&self, token: &Token) {
        let now = Timestamp::now().secs;
        self.last.lock().insert(token.secret, now);
        if needs_replication(token, now) {
            self.news.notify();
        }
    }

    /// The last use at any board, as far as this one knows.
    pub fn last(&self, token: &Token) -> Option<i64> {
        token.last_used.max(self.last.lock().get(&token.secret).copied())
    }

    /// The uses that are due for replication. Forgets tokens that no longer exist.
    pub fn unreplicated(&self, roster: &Roster) -> Vec<(Fingerprint, i64)> {
        let mut last = self.last.lock();
        last.retain(|secret, _| roster.tokens.values().any(|token| token.secret == *secret));
        let uses = roster.tokens.values().filter_map(|token| Some((token, *last.get(&token.secret)?)));
        uses.filter(|(token, at)| needs_replication(token, *at))
            .map(|(token, at)| (token.secret, at))
            .collect()
    }
}

fn needs_replication(token: &Token, at: i64) -> bool {
    token.last_used.is_none_or(|known| at.saturating_sub(known) >= REPLICATE_USE)
}
