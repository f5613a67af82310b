//! Both ends of an invitation: issuing a token, and redeeming it on the invited board.
//!
//! The running peer stores the invitations
//! ([`MembershipService::invite`](pinfold_cluster::MembershipService::invite)). The token is assembled here
//! because it needs the secret in service.json, which no API exposes. While any member runs a release without
//! invitations, the token has to carry the secret itself.

use super::enter::{JoinAttempts, JOIN_LIMIT};
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper::Method;
use pinfold_base::advice::command;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::value::duration;
use pinfold_base::runtime;
use pinfold_base::types::{self, ConsensusHealth, IdResponse};
use pinfold_client::own;
use pinfold_cluster::{GuestReply, GuestRequest};
use pinfold_config::{
    reach, Config, Env, Identity, InviteToken, JoinCredential, PeerFolder, Secret, MAX_INVITE_PEERS,
};
use pinfold_net::guest;
use pinfold_state::{version, Invitation};
use std::time::{Duration, Instant};

/// How long the running daemon may take to answer: it asks the cluster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The head start of each address of a token over the next one.
const STAGGER: Duration = Duration::from_millis(100);
/// How long the other boards get to answer after one has refused: it may not have heard of the invitation
/// yet.
const REFUSAL_GRACE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InviteOptions {
    /// How many boards may use the invitation; one by default.
    pub boards: Option<u32>,
    /// How long the invitation is valid; a day by default.
    pub life: Option<String>,
    /// For witnesses only.
    pub witness: bool,
    /// The boards that join keep their pages closed.
    pub closed: bool,
    pub zone: Option<String>,
    pub no_vote: bool,
}

/// A token, and what its owner should know of it.
pub struct IssuedToken {
    pub token: String,
    /// Says how long and for whom the token is valid.
    pub notice: String,
}

/// The configuration of the peer that runs in this folder.
fn running(folder: &PeerFolder) -> Result<(Config, IdResponse)> {
    let (config, _) = Config::load(folder, &Env::process())?;
    let id: IdResponse = own::ask(folder, &config, "/id", REPLY_TIMEOUT)?;
    let me = Identity::load(folder, Some(&config), &Env::process())?.0.peer_id().to_string();
    if id.id != me {
        // A token with our secret and another cluster's addresses would work for neither cluster.
        return Err(Error::unavailable(format!(
            "another peer answers where the peer of {} ({me}) should: {}; start the daemon of this folder first",
            folder.path().display(),
            id.id
        )));
    }
    Ok((config, id))
}

/// Makes a token with which other boards can join the running peer of this folder.
pub fn invite(folder: &PeerFolder, wanted: &InviteOptions) -> Result<IssuedToken> {
    let (config, id) = running(folder)?;
    let own = id.addresses.unwrap_or_default();
    let others = id.cluster_peers_addresses.unwrap_or_default();
    let peers = own.iter().chain(&others).filter_map(|a| a.parse().ok()).take(MAX_INVITE_PEERS).collect();
    let health = own::ask::<ConsensusHealth>(folder, &config, "/health/consensus", REPLY_TIMEOUT);
    // The daemon may be an older release that has not been restarted since the upgrade.
    let speaks = health.map_or(version::FIRST, |health| health.cluster_version);
    if speaks < version::ZONES && (wanted.zone.is_some() || wanted.no_vote) {
        return Err(Error::version(format!(
            "--zone and --no-vote need pinfold {} on every board: upgrade them",
            version::first_release(version::ZONES)
        )));
    }
    let secret = config.cluster.secret.psk();
    let (credential, cluster_id, mut notice) = match secret.filter(|_| speaks >= version::TRUST) {
        Some(secret) => open(folder, &config, wanted, &secret)?,
        None if *wanted != InviteOptions { closed: wanted.closed, ..InviteOptions::default() } => {
            return Err(Error::version(format!(
                "invitations with limits need a cluster.secret, and pinfold {} on every board; this cluster speaks \
                 version {speaks}. Without options, the token contains the secret itself",
                version::first_release(version::TRUST)
            )))
        }
        None => {
            let notice = match secret {
                None => "this cluster has no secret: anyone who can reach one of its boards can join, with or \
                    without a token",
                Some(_) => {
                    "this token contains the cluster's secret itself, because a board runs a pinfold without \
                     invitations (or was just upgraded): anyone who has it can join until the secret is changed"
                }
            };
            (JoinCredential::Secret(config.cluster.secret.clone()), 0, notice.to_owned())
        }
    };
    // Older releases may still join a cluster without roles, and would refuse such a token.
    let can_open = speaks >= version::ROLES && matches!(credential, JoinCredential::Invitation { .. });
    let opens_page = can_open && !wanted.closed && !wanted.witness && reach::is_page_open(&config);
    if opens_page {
        notice.push_str("\na board that joins with it opens its page to the local network, with TLS and a login; `invite --closed` avoids that");
    }
    let token =
        InviteToken { credential, cluster_id, cluster_name: id.peername, peers, opens_page }.to_token()?;
    Ok(IssuedToken { token, notice })
}

/// Creates an invitation. Returns its credential, the cluster id and a notice for the user.
fn open(
    folder: &PeerFolder,
    config: &Config,
    wanted: &InviteOptions,
    secret: &[u8; 32],
) -> Result<(JoinCredential, u64, String)> {
    let mut query = format!("/invitations?boards={}&witness={}", wanted.boards.unwrap_or(1), wanted.witness);
    if let Some(life) = &wanted.life {
        // Sent in seconds, because the user's text may contain spaces.
        query.push_str(&format!("&for={}s", duration(life)?.as_secs()));
    }
    if let Some(zone) = &wanted.zone {
        query.push_str(&format!("&zone={}", pinfold_base::input::percent::encode(zone.as_bytes())));
    }
    if wanted.no_vote {
        query.push_str("&no-vote=true");
    }
    let made: types::InvitationInfo = own::call(folder, config, Method::POST, &query, REPLY_TIMEOUT)?;
    let number = |text: &str| {
        let odd =
            |_| Error::corrupt(format!("the daemon created an invitation with the invalid id \"{text}\""));
        u64::from_str_radix(text, 16).map_err(odd)
    };
    let (id, cluster_id) = (number(&made.id)?, number(&made.cluster)?);
    let key = Invitation::key(id, secret);
    if Invitation::check(&key) != made.check {
        return Err(Error::conflict(format!(
            "the cluster has changed its secret, but {} (or the variable CLUSTER_SECRET) has an old one: invite from \
             another board, or enter the new secret there",
            folder.service_json().display()
        )));
    }
    let who = match (made.boards, made.witness) {
        (1, true) => "one witness".to_owned(),
        (1, false) => "one board".to_owned(),
        (many, true) => format!("{many} witnesses"),
        (many, false) => format!("{many} boards"),
    };
    let mut notice = format!(
        "valid for {who} until {}; `{}` revokes it",
        made.until.plain(),
        command(folder.path(), &format!("invite rm {}", made.id))
    );
    notice.extend(made.warning.map(|warning| format!("\n{warning}")));
    Ok((JoinCredential::Invitation { id, key }, cluster_id, notice))
}

/// The invitations of the cluster of this folder's running peer.
pub fn invitations(folder: &PeerFolder) -> Result<Vec<types::InvitationInfo>> {
    let (config, _) = running(folder)?;
    own::ask(folder, &config, "/invitations", REPLY_TIMEOUT)
}

/// Revokes an invitation.
pub fn withdraw(folder: &PeerFolder, id: &str) -> Result<()> {
    let id = u64::from_str_radix(id.trim(), 16).map_err(|_| {
        let list = command(folder.path(), "invite ls");
        Error::invalid(format!("\"{id}\" is not an invitation id; `{list}` lists them"))
    })?;
    let (config, _) = running(folder)?;
    let path = format!("/invitations/{id:016x}");
    own::call::<serde_json::Value>(folder, &config, Method::DELETE, &path, REPLY_TIMEOUT).map(drop)
}

/// Uses an invitation, and returns the secret of its cluster.
pub(super) async fn redeem(
    invite: &InviteToken,
    identity: &Identity,
    name: &str,
    witness: bool,
) -> Result<Secret> {
    ask_inviters(invite, identity, name, witness, false).await.map(|reply| Secret::new(reply.secret))
}

/// For a board that has the secret: uses the invitation only if that sets its zone or its vote.
pub(super) async fn claim_place(
    invite: &InviteToken,
    identity: &Identity,
    name: &str,
    witness: bool,
) -> Result<()> {
    ask_inviters(invite, identity, name, witness, true).await.map(drop)
}

/// Asks the boards of an invitation to be let in, until one has an answer.
async fn ask_inviters(
    invite: &InviteToken,
    identity: &Identity,
    name: &str,
    witness: bool,
    has_secret: bool,
) -> Result<GuestReply> {
    let JoinCredential::Invitation { key, .. } = &invite.credential else {
        return Err(Error::internal("a token that has the secret needs nobody to ask"));
    };
    let introduction = GuestRequest { release: pinfold_base::VERSION.into(), name: name.into(), witness };
    let mut payload = postcard::to_stdvec(&introduction).map_err(|e| Error::internal(e.to_string()))?;
    payload.extend(has_secret.then_some(GuestRequest::HAS_SECRET));
    let mut attempts = JoinAttempts::begin();
    // Unless the whole cluster runs on this machine, whatever answers on loopback is not part of it.
    let all_local = invite.peers.iter().all(reach::is_local);
    loop {
        let asked = invite.peers.iter().zip(0..).map(|(address, place)| {
            let payload = &payload;
            async move {
                runtime::sleep(STAGGER * place).await;
                let answer = guest::ask(address, identity.keypair(), key, payload).await;
                (all_local || !reach::is_local(address), answer.and_then(|bytes| decode_reply(&bytes)))
            }
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (mut failures, mut refusal) = (Vec::new(), None::<(Error, Instant)>);
        loop {
            let given_up = async {
                let Some((error, at)) = &refusal else { return std::future::pending().await };
                runtime::sleep(REFUSAL_GRACE.saturating_sub(at.elapsed())).await;
                Err(error.clone().context("could not join"))
            };
            match smol::future::or(async { Ok(asked.next().await) }, given_up).await? {
                Some((_, Ok(welcome))) => return Ok(welcome),
                Some((true, Err(error))) if error.kind() == Kind::Forbidden => {
                    refusal.get_or_insert((error, Instant::now()));
                }
                Some((_, Err(error))) => failures.push(error),
                None => break,
            }
        }
        // One board's refusal is enough: the unreachable boards would give the same answer.
        attempts.again(&refusal.map_or(failures, |(error, _)| vec![error]), JOIN_LIMIT).await?;
    }
}

fn decode_reply(answer: &[u8]) -> Result<GuestReply> {
    postcard::from_bytes(answer)
        .map_err(|e| Error::corrupt(format!("the answer to an invited board is invalid: {e}")))?
}
