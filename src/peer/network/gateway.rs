//! What the public gateway may answer, and which gateway a link for anyone uses. See decision 62.

use super::names::fixed;
use super::policy::is_public;
use super::{PublicNetwork, ResolvedPath};
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::runtime::boxed;
use pinfold_base::types::{PublicScope, FOLLOW_KEY};
use pinfold_config::EmbeddedSection;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_public::names::{canonical, NameTarget};
use pinfold_public::{not_public, PublicNode};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// Each name on the way may cost a DNS query.
const MAX_NAMES: usize = 4;

#[derive(Serialize)]
pub struct LinkGateway {
    url: String,
    /// Whether a board of this cluster runs it.
    own: bool,
}

impl PublicNetwork {
    /// The node behind the public gateway, with errors that are fit for strangers.
    pub fn gateway_node(&self) -> Result<Arc<PublicNode>> {
        self.public_node().map_err(|_| match self.requested_scope() {
            PublicScope::Off => not_public(),
            _ => Error::unavailable("this gateway is not ready: try again later"),
        })
    }

    /// A reader of public blocks, if `root` is one. Anyone could write a page into an identity CID, so only the
    /// empty one, with which clients probe a gateway, needs no public pin.
    #[boxed]
    pub async fn public_blocks(&self, root: &Cid) -> Result<Arc<dyn BlockGetter>> {
        let node = self.gateway_node()?;
        let blocks = node.listed_blocks();
        let is_served = match inline_content(root) {
            Some(content) => content.is_empty() || self.local.find(root)?.is_some() && self.is_public(root),
            None => blocks.size(root).await?.is_some(),
        };
        is_served.then_some(blocks).ok_or_else(|| node.missing(root))
    }

    /// The public content that a name leads to, and the name's own record. Only DNS is asked.
    #[boxed]
    pub async fn resolve_public(&self, name: &str) -> Result<(ResolvedPath, NameTarget)> {
        self.resolve_chain(name, &mut Vec::new()).await
    }

    /// `aliases` gets the names on the way that stand for the same content.
    #[boxed]
    async fn resolve_chain(
        &self,
        name: &str,
        aliases: &mut Vec<String>,
    ) -> Result<(ResolvedPath, NameTarget)> {
        let node = self.gateway_node()?;
        let (mut name, mut below, mut ttl, mut first) = (name.to_owned(), Vec::new(), Duration::MAX, None);
        for _ in 0..MAX_NAMES {
            aliases.extend(below.is_empty().then(|| name.clone()));
            let found = match fixed(&name).map(Ok).or_else(|| self.own_pointer(&name).transpose()) {
                Some(own) => own,
                None => node.look_up_without_search(&name).await,
            };
            let pointer = found.map_err(|error| match error.kind() {
                Kind::NotFound => not_public(),
                _ => {
                    Error::unavailable("this gateway cannot look up that name at the moment: try again later")
                }
            })?;
            let next = ContentPath::parse(&pointer.value).map_err(|_| not_public())?;
            (below, ttl) = ([next.names, below].concat(), ttl.min(pointer.ttl));
            let first = first.get_or_insert(pointer);
            match next.root {
                ContentRoot::Ipns(next) => name = canonical(&next).map_err(|_| not_public())?,
                ContentRoot::Ipfs(root) | ContentRoot::Ipld(root) => {
                    self.public_blocks(&root).await?;
                    return Ok((
                        ResolvedPath::stored(root, ContentPath { root: next.root, names: below }, ttl),
                        first.clone(),
                    ));
                }
            }
        }
        Err(not_public())
    }

    /// Like [`PublicNetwork::resolve_public`], but a followed name falls back to the version that is here.
    #[boxed]
    pub async fn public_target(&self, name: &str) -> Result<ResolvedPath> {
        let mut aliases = Vec::new();
        let error = match self.resolve_chain(name, &mut aliases).await {
            Ok((target, _)) => return Ok(target),
            Err(error) => error,
        };
        let is_name = |path: &String| {
            path.strip_prefix("/ipns/")
                .is_some_and(|followed| canonical(followed).is_ok_and(|followed| aliases.contains(&followed)))
        };
        let following = self.following.lock().clone();
        let mut versions = Vec::new();
        for root in following {
            versions.extend(
                self.local.find(&root)?.filter(|pin| pin.metadata.get(FOLLOW_KEY).is_some_and(is_name)),
            );
        }
        // An added entry can have the key too, but never moves with the name.
        versions.sort_by_key(|pin| !pin.has_own_pin() && pin.formerly_followed().is_none());
        for root in versions.into_iter().map(|pin| pin.cid) {
            if self.public_blocks(&root).await.is_ok() {
                return Ok(ResolvedPath::stored(
                    root,
                    ContentPath { root: ContentRoot::Ipfs(root), names: Vec::new() },
                    Duration::ZERO,
                ));
            }
        }
        Err(error)
    }

    /// The gateway of a running board that serves this public content, or else the configured one.
    pub fn link_gateway(&self, cid: &Cid) -> Result<LinkGateway> {
        let (pin, tree) = (self.local.find(cid)?, self.local.tree());
        // Content without a public pin is inside one, or in a marked folder.
        let pin = pin.filter(|pin| self.is_public_anywhere(pin));
        let own = self.public_boards().into_iter().find_map(|(_, board)| {
            board.gateway.filter(|_| pin.as_ref().is_none_or(|pin| is_public(pin, board.scope, &tree)))
        });
        let other = || {
            self.local
                .settings
                .public
                .as_ref()
                .map_or_else(|| EmbeddedSection::default().link_gateway, |node| node.link_gateway.clone())
        };
        Ok(LinkGateway {
            own: own.is_some(),
            url: own.unwrap_or_else(other).trim_end_matches('/').to_owned(),
        })
    }
}
