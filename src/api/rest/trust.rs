//! Routes for invitations and the cluster secret; a pinfold extension.
//!
//! No response contains the secret, and only one contains a credential for joining: see `token`.

use super::{answer, no_content, switch, Rest, RestCall};
use crate::http::Response;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::value::duration;
use pinfold_cluster::parse_zone;
use pinfold_state::topology::BoardPlace;
use std::time::Duration;

/// An invitation's default lifetime.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

impl Rest {
    pub(super) async fn invite(&self, call: &RestCall) -> Result<Response> {
        let boards = call.query.get("boards").map_or(Ok(1), |text| {
            text.parse().map_err(|_| Error::invalid(format!("boards={text} is not a number of boards")))
        });
        let life = call.query.get("for").map_or(Ok(DEFAULT_LIFETIME), |text| duration(text).context("for"));
        let (boards, life, witness) = (boards?, life?, switch(call, "witness")?);
        let zone = call.query.get("zone").map(parse_zone).transpose()?.unwrap_or_default();
        let place = BoardPlace { zone, no_vote: switch(call, "no-vote")? };
        if !switch(call, "token")? {
            return answer(
                &self.cluster.membership().invite(&call.principal, boards, life, witness, &place).await?,
            );
        }
        // Check first, to avoid creating an invitation that nobody could use.
        let hosts = self.may_show_token(call).await?;
        answer(&self.with_token(
            self.cluster.membership().invite(&call.principal, boards, life, witness, &place).await?,
            hosts,
        )?)
    }

    pub(super) async fn withdraw(&self, call: &RestCall) -> Result<Response> {
        let id = call.word(1);
        let parsed = u64::from_str_radix(id, 16);
        let id = parsed.map_err(|_| Error::invalid(format!("\"{id}\" is not an invitation id")))?;
        self.cluster.membership().end_invitation(id).await?;
        self.audit(call, &format!("withdrew the invitation {id:016x}")).await;
        Ok(no_content())
    }

    pub(super) async fn change_secret(&self, call: &RestCall) -> Result<Response> {
        self.cluster.membership().change_secret().await?;
        self.audit(call, "changed the cluster secret").await;
        Ok(no_content())
    }
}
