//! The token of an invitation, as `pinfold invite` prints it, for the page: `POST /invitations?token=true`.
//!
//! A token lets a board learn the cluster secret. So it is shown only to callers with a password or, where no
//! login is required, to programs of the peer's own user, who can read the secret anyway. It appears only in
//! the response body, because URLs are logged.

use super::{switch, Rest, RestCall};
use crate::http::access_control::is_peers_user;
use libp2p::Multiaddr;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::InvitationInfo;
use pinfold_config::{reach, InviteToken, JoinCredential, MAX_INVITE_PEERS};
use pinfold_state as state;
use qrcodegen::{QrCode, QrCodeEcc};
use serde::Serialize;

/// The quiet zone that the QR standard requires, in modules.
const MARGIN: i32 = 4;

/// An invitation, and what a new board needs.
#[derive(Serialize)]
pub(super) struct IssuedInvitation {
    #[serde(flatten)]
    invitation: InvitationInfo,
    /// What `pinfold join` asks for.
    token: String,
    /// The command for the new board. It pipes the token in, because every user of a machine can see command
    /// lines.
    command: String,
    /// That line as a QR code, in SVG; `null` where it is too long for one.
    qr: Option<String>,
    /// Whether a board that joins with it opens its page.
    opens_page: bool,
}

/// The peers that an invited board should contact.
pub(super) struct ContactPeers {
    cluster_name: String,
    peers: Vec<Multiaddr>,
    opens_page: bool,
}

impl Rest {
    /// Checks that the caller may see a token, and returns the peers to list in it.
    pub(super) async fn may_show_token(&self, call: &RestCall) -> Result<ContactPeers> {
        if call.caller.as_ref().is_some_and(|caller| caller.is_named_token()) {
            return Err(Error::forbidden("an invited board would outlast this token: use a password"));
        }
        if call.caller.is_none() && !is_peers_user(&call.headers, call.remote).await {
            return Err(Error::forbidden(here(
                "a token gives access to the cluster, and this page asks for no password: run `pinfold invite` on \
                 this board, with sudo if it runs as a service",
            )));
        }
        let id = self.cluster.health().id().await;
        let others = id.cluster_peers_addresses.unwrap_or_default();
        let all = id.addresses.iter().flatten().chain(&others).filter_map(|address| address.parse().ok());
        let peers: Vec<Multiaddr> = all.take(MAX_INVITE_PEERS).collect();
        // If there are other members, loopback addresses are deliberate: several peers run on one machine.
        if others.is_empty() && peers.iter().all(reach::is_local) {
            return Err(Error::conflict(here(
                "this board only listens on its own machine, so no other board could reach it: run `pinfold open` on \
                 it and restart it; if it runs as a service, `sudo pinfold invite` does both",
            )));
        }
        // Older releases may still join a cluster without roles, and would refuse such a token.
        let is_wanted =
            !switch(call, "closed")? && !switch(call, "witness")? && self.cluster.local().has_roles();
        let opens_page = is_wanted && self.listeners()?.is_page_open().await;
        Ok(ContactPeers { cluster_name: id.peername, peers, opens_page })
    }

    /// The token of an invitation that was just made.
    pub(super) fn with_token(
        &self,
        invitation: InvitationInfo,
        hosts: ContactPeers,
    ) -> Result<IssuedInvitation> {
        let secret = self.cluster.local().keys().ring().present;
        let secret = secret.ok_or_else(|| Error::conflict("this cluster has no secret"))?;
        let number = |text: &str| {
            u64::from_str_radix(text, 16).map_err(|e| Error::internal(format!("invalid invitation id: {e}")))
        };
        let id = number(&invitation.id)?;
        let credential = JoinCredential::Invitation { id, key: state::Invitation::key(id, &secret) };
        let ContactPeers { cluster_name, peers, opens_page } = hosts;
        let token = InviteToken {
            credential,
            cluster_id: number(&invitation.cluster)?,
            cluster_name,
            peers,
            opens_page,
        }
        .to_token()?;
        let witness = if invitation.witness { " --witness" } else { "" };
        let command = format!("echo {token} | sudo pinfold join{witness}");
        Ok(IssuedInvitation { invitation, token, qr: picture(&command), command, opens_page })
    }
}

/// A text as a QR code in SVG, dark on light regardless of the page's theme.
fn picture(text: &str) -> Option<String> {
    let code = QrCode::encode_text(text, QrCodeEcc::Low).ok()?;
    let size = code.size();
    let dark =
        (0..size).flat_map(|y| (0..size).map(move |x| (x, y))).filter(|(x, y)| code.get_module(*x, *y));
    let path: String = dark.map(|(x, y)| format!("M{x} {y}h1v1h-1z")).collect();
    let (begin, side) = (-MARGIN, size + 2 * MARGIN);
    Some(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"{begin} {begin} {side} {side}\" shape-rendering=\"crispEdges\">\
         <path fill=\"#fff\" d=\"M{begin} {begin}h{side}v{side}h-{side}z\"/><path d=\"{path}\"/></svg>"
    ))
}
