//! From `/ipns/…` to content. The cluster's own names resolve on every board, also without the Internet; for
//! the others, a private board asks a public one.

use super::policy::has_private_files;
use super::PublicNetwork;
use crate::pins::options::PinOptions;
use crate::pins::unchecked::PinChecks;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use futures::future::BoxFuture;
use libp2p::PeerId;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{FOLLOW_KEY, PUBLIC_KEY};
use pinfold_ipfs::unixfs::may_link;
use pinfold_net::rpc::Method;
use pinfold_public::ipns;
use pinfold_public::names::{canonical, NameTarget};
use pinfold_state::tree::{hidden_garbage, Viewer};
use std::time::Duration;

const MAX_DEPTH: usize = 32;
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the cluster gets to resolve a path before its root is taken for a foreign one.
const LOCAL_RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Looks up one name; `true` bypasses the cache.
const LOOK_UP: Method<(String, bool), NameTarget> = Method::of_holders("public.look_up", REPLY_TIMEOUT);
/// Resolves these path segments below a foreign root.
const DESCEND: Method<(Vec<u8>, Vec<Vec<u8>>), Vec<u8>> = Method::of_holders("public.descend", REPLY_TIMEOUT);

/// Whether publishing this CID reveals nothing. Since 0.26.
const PROVE: Method<Vec<u8>, bool> = Method::of_holders("public.prove", REPLY_TIMEOUT);
const PROOF_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn answers(calls: &Handlers<'_, PublicNetwork>) {
    calls.one(&LOOK_UP, |service, _, (name, fresh)| {
        Box::pin(async move {
            service.refuse_content(&name)?;
            service.public_node()?.look_up(&canonical(&name)?, fresh).await
        })
    });
    calls.one(&PROVE, |service, _, root| {
        Box::pin(async move {
            Ok(runtime::timeout(PROOF_TIMEOUT, "", service.public_node()?.prove_root(cid_of(&root)?))
                .await
                .is_ok())
        })
    });
    calls.one(&DESCEND, |service, _, (root, names)| {
        Box::pin(async move {
            let root = cid_of(&root)?;
            service.public_node()?.reveal(&root);
            let path = ContentPath {
                root: ContentRoot::Ipfs(root),
                names: names.into_iter().map(Into::into).collect(),
            };
            Ok(service.local.ipfs().resolve(&path).await?.to_bytes())
        })
    });
}

/// A path that begins with a CID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedPath {
    pub root: Cid,
    pub path: ContentPath,
    /// How long the names on the way may be cached.
    pub ttl: Duration,
    /// Whether the CID came from outside, and so is no secret.
    is_foreign: bool,
    /// The IPNS names on the way, each with the sequence number of its record.
    pub(super) sequences: Vec<(String, u64)>,
}

impl ResolvedPath {
    pub(super) fn stored(root: Cid, path: ContentPath, ttl: Duration) -> ResolvedPath {
        ResolvedPath { root, path, ttl, is_foreign: false, sequences: Vec::new() }
    }
}

/// Kubo's variable for fixed names: `example.org:/ipfs/CID,…`.
pub(super) fn fixed(name: &str) -> Option<NameTarget> {
    let all = std::env::var("IPFS_NS_MAP").ok()?;
    let (_, value) = all
        .split(',')
        .filter_map(|pair| pair.split_once(':'))
        .find(|(known, _)| known.eq_ignore_ascii_case(name))?;
    Some(NameTarget { value: value.to_owned(), ttl: Duration::ZERO, record: Vec::new() })
}

impl PublicNetwork {
    /// `Qm…` is also the form of an RSA key's name, so typing /ipns/ for /ipfs/ would send a private CID
    /// outside.
    fn refuse_content(&self, name: &str) -> Result<()> {
        let Some(cid) = ipns::parse(name).and_then(|key| Cid::new_v0(key.as_ref().resize().ok()?).ok())
        else {
            return Ok(());
        };
        let stored = self.local.ipfs().embedded().map_or(Ok(None), |node| node.blocks().size(&cid))?;
        if stored.is_some() || self.local.find(&cid)?.is_some() {
            return Err(Error::not_found(format!(
                "{cid} is content, not a name: use /ipfs/ instead of /ipns/"
            )));
        }
        Ok(())
    }

    /// What one name points to, and whether that came from outside.
    #[boxed]
    pub async fn look_up(&self, name: &str, fresh: bool) -> Result<(NameTarget, bool)> {
        let name = canonical(name)?;
        if let Some(pointer) =
            fixed(&name).map_or_else(|| self.own_pointer(&name), |fixed| Ok(Some(fixed)))?
        {
            return Ok((pointer, false));
        }
        let imported = self.imported.get(&name).and_then(|(pointer, age)| {
            Some((NameTarget::of(&ipns::parse(&name)?, pointer.record).ok()?, age))
        });
        let found = match (&imported, self.public_delegate()) {
            (Some((pointer, age)), _) if !fresh && *age < pointer.ttl => return Ok((pointer.clone(), false)),
            (_, Ok(envoy)) => self.local.rpc.ask(envoy, &LOOK_UP, &(name, fresh)).await,
            (_, Err(why)) => Err(Error::invalid(format!("/ipns/{name} does not resolve, because {why}"))),
        };
        found
            .map(|pointer| (pointer, true))
            .or_else(|error| imported.map(|(pointer, _)| (pointer, false)).ok_or(error))
    }

    /// Takes in a record that was signed elsewhere, and unless `offline` passes it on.
    #[boxed]
    pub async fn import_record(&self, name: &PeerId, record: Vec<u8>, offline: bool) -> Result<()> {
        let pointer = NameTarget::of(name, record)?;
        let imported = &self.imported;
        let known = imported.get(&ipns::text(name)).map(|(known, _)| known.record);
        if !ipns::may_replace(&ipns::key(name), &pointer.record, known.as_deref()) {
            return Err(Error::conflict("this board already has a newer record of that name"));
        }
        if !offline {
            self.public_node()?.publish(name, pointer.record.clone()).await?;
        }
        imported.put(&ipns::text(name), pointer);
        Ok(())
    }

    /// Follows names until a CID is reached.
    pub fn target(&self, mut path: ContentPath, fresh: bool) -> BoxFuture<'_, Result<ResolvedPath>> {
        Box::pin(async move {
            let mut ttl = Duration::MAX;
            let mut is_foreign = false;
            let mut sequences = Vec::new();
            for _ in 0..MAX_DEPTH {
                let name = match &path.root {
                    ContentRoot::Ipns(name) => name.clone(),
                    &ContentRoot::Ipfs(root) | &ContentRoot::Ipld(root) => {
                        if is_foreign {
                            self.public_node().iter().for_each(|public_node| public_node.reveal(&root));
                        }
                        return Ok(ResolvedPath { root, path, ttl, is_foreign, sequences });
                    }
                };
                if self.local.settings.public.is_none() {
                    // Kubo resolves names by itself.
                    let bare = ContentPath { root: ContentRoot::Ipns(name), names: Vec::new() };
                    (path.root, ttl) =
                        (ContentRoot::Ipfs(self.local.ipfs().resolve(&bare).await?), Duration::ZERO);
                    continue;
                }
                let (pointer, came_from_outside) = self.look_up(&name, fresh).await?;
                if let Some(key) = ipns::parse(&name).filter(|_| !pointer.record.is_empty()) {
                    sequences.push((ipns::text(&key), ipns::sequence(&key, &pointer.record)?));
                }
                let next = ContentPath::parse(&pointer.value).map_err(|why| {
                    Error::corrupt(format!("/ipns/{name} points to an invalid path: {why}"))
                })?;
                path = ContentPath { root: next.root, names: [next.names, path.names].concat() };
                (ttl, is_foreign) = (ttl.min(pointer.ttl), came_from_outside);
            }
            Err(Error::corrupt(format!(
                "could not resolve name: more than {MAX_DEPTH} names point to each other"
            )))
        })
    }

    /// The CID that a path stands for.
    pub fn resolve<'a>(&'a self, path: &'a ContentPath) -> BoxFuture<'a, Result<Cid>> {
        Box::pin(async { self.descend(&self.target(path.clone(), false).await?).await })
    }

    #[boxed]
    pub async fn descend(&self, target: &ResolvedPath) -> Result<Cid> {
        let names: Vec<Vec<u8>> = target.path.names.iter().map(|name| name.to_vec()).collect();
        match (names.is_empty(), target.is_foreign) {
            (true, _) => Ok(target.root),
            (false, false) => self.local.ipfs().resolve(&target.path).await,
            (false, true) => cid_of(
                &self
                    .local
                    .rpc
                    .ask(self.public_delegate()?, &DESCEND, &(target.root.to_bytes(), names))
                    .await?,
            ),
        }
    }

    /// Refuses to let a foreign name publish content that only this cluster has.
    #[boxed]
    pub async fn check_publishable(&self, target: &ResolvedPath, cid: Cid) -> Result<()> {
        if !target.is_foreign {
            return Ok(());
        }
        match self.local.rpc.ask(self.public_delegate()?, &PROVE, &cid.to_bytes()).await {
            Ok(false) => Err(Error::unavailable(format!(
                "the public network does not deliver {cid}: try again later, or pin it by its CID"
            ))),
            Err(error) if !PROVE.is_unknown(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Leaves the pin of a foreign name's target unchecked, since blocks below its root may yet come from inside.
    async fn ask_for_check(&self, cid: Cid) -> Result<()> {
        let tree = self.local.tree();
        let has_private =
            move || Ok::<_, Error>(has_private_files(&tree)? || !hidden_garbage::is_empty(&tree)?);
        if may_link(&cid) && runtime::unblock(has_private).await? {
            PinChecks(&self.local).ask(&Viewer::Other, &[cid]).await?;
        }
        Ok(())
    }

    /// Resolves a path for a new pin. What a foreign name points to is marked public, or it could not be
    /// fetched.
    #[boxed]
    pub async fn resolve_for_pin(&self, path: ContentPath, options: &mut PinOptions) -> Result<Cid> {
        let follows = options.metadata.get(FOLLOW_KEY).filter(|name| !name.is_empty());
        if follows.is_some() {
            self.public_delegate().context("cannot follow a name")?;
        }
        let mut target = self.target(path, true).await?;
        if let Some(name) = follows {
            Box::pin(self.begin_following(name, &target)).await?;
        }
        if options.is_public()
            && !target.is_foreign
            && self.public_delegate().is_ok()
            && self.local.find(&target.root)?.is_none()
        {
            match runtime::timeout(LOCAL_RESOLVE_TIMEOUT, "", self.descend(&target)).await {
                Err(error) if error.kind() == Kind::Timeout => target.is_foreign = true,
                found => return found,
            }
        }
        let cid = self.descend(&target).await?;
        options.keeps_check |= target.is_foreign;
        if target.is_foreign && self.local.find(&cid)?.is_none() {
            self.check_publishable(&target, cid).await?;
            self.ask_for_check(cid).await?;
            options.metadata.entry(PUBLIC_KEY.to_owned()).or_insert_with(|| "true".to_owned());
        }
        Ok(cid)
    }
}
