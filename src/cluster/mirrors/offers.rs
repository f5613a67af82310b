//! Offering a folder, assigning it to disks, resuming and withdrawing it.

use super::storage::{command, working_folder};
use super::versions::carrier;
use super::{MirrorService, SourceStatus};
use data_encoding::BASE64;
use libp2p::identity::Keypair;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_files::new_id;
use pinfold_peer::accounts::fingerprint;
use pinfold_peer::network::keys::keypair;
use pinfold_peer::principal::Principal;
use pinfold_public::ipns;
use pinfold_state::public::NameKey;
use pinfold_state::tree::mirrors::{MirrorLookup as _, MirrorStep, Source};
use pinfold_state::tree::{EntryId, Lookup as _, NodePath, Op, STAGED};
use serde::{Deserialize, Serialize};

const MAX_DISKS: usize = 32;
/// More versions than a public source makes in a year.
const PUBLIC_GAP: u64 = 1_000_000;
const MAX_ID: usize = 32;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SourceChange {
    pub resume: bool,
    /// The id of a disk, as is `unassign`.
    pub assign: Option<String>,
    pub unassign: Option<String>,
}

pub(super) fn not_offered() -> Error {
    Error::not_found(
        "that folder is not offered, or not to you: ask an admin of its cluster for an offer or a new token",
    )
}

/// Checks the id of a disk or a site.
pub(super) fn check_id(id: &str) -> Result<()> {
    let is_valid = (1..=MAX_ID).contains(&id.len()) && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid.then_some(()).ok_or_else(|| {
        Error::invalid(format!("the id of a disk or site must have 1 to {MAX_ID} hexadecimal digits"))
    })
}

/// The operations that create a source.
pub(super) fn creating(source: Source, is_offered: bool) -> Result<Vec<Op>> {
    let id = new_id()?;
    let mut ops = vec![
        Op::put(STAGED, working_folder(id), true)?,
        Op::Mirror(MirrorStep::PutSource(id, Box::new(source))),
    ];
    ops.extend(is_offered.then_some(Op::Mirror(MirrorStep::Offer(id))));
    Ok(ops)
}

impl MirrorService {
    pub(super) fn is_paused(&self, source: &Source) -> bool {
        source.cluster != Some(self.local.consensus().status().cluster_id)
    }

    pub(super) fn key_of(&self, source: &Source) -> Result<Keypair> {
        keypair(&self.network.private_key(&NameKey {
            id: source.name.clone(),
            secret: source.key,
            published: None,
        })?)
    }

    fn offer_of(&self, folder: &NodePath) -> Result<Option<EntryId>> {
        Ok(self.local.tree().mirroring()?.offers.remove(&folder.node.id))
    }

    /// The source of a folder, even if its offer has ended.
    fn source_of(&self, folder: &NodePath) -> Result<Option<EntryId>> {
        let ended =
            self.local.tree().sources()?.into_iter().find(|(_, source)| source.folder == folder.node.id);
        Ok(self.offer_of(folder)?.or(ended.map(|(id, _)| id)))
    }

    #[boxed]
    pub async fn offer(&self, by: &Principal, path: &TreePath) -> Result<SourceStatus> {
        let folder = self.managed_folder(by, path).await?;
        if self.offer_of(&folder)?.is_none() {
            match self.source_of(&folder)? {
                Some(id) => {
                    let renew = |source: &mut Source| {
                        source.disks.clear();
                        Ok(vec![Op::Mirror(MirrorStep::Offer(id))])
                    };
                    self.change_source_record(id, &renew).await?;
                }
                None => self.create_source(folder.node.id).await?,
            }
            self.audit(by, "made a source of", &folder).await;
        }
        self.change_source(by, path, &SourceChange::default()).await
    }

    async fn create_source(&self, folder: EntryId) -> Result<()> {
        let key = Keypair::generate_ed25519();
        let secret =
            BASE64.encode(&key.to_protobuf_encoding().map_err(|error| Error::internal(error.to_string()))?);
        let source = Source {
            name: ipns::text(&key.public().to_peer_id()),
            key: fingerprint(&secret),
            folder,
            cluster: Some(self.local.consensus().status().cluster_id),
            ..Source::default()
        };
        self.secrets.commit_secret(secret, command(creating(source, true)?)).await
    }

    #[boxed]
    pub async fn change_source(
        &self,
        by: &Principal,
        path: &TreePath,
        change: &SourceChange,
    ) -> Result<SourceStatus> {
        let folder = self.managed_folder(by, path).await?;
        change.assign.as_deref().map_or(Ok(()), check_id)?;
        let apply = |source: &mut Source| {
            if change.resume && self.is_paused(source) {
                source.was_resumed |= source.cluster != self.paused_by_new_name();
                source.cluster = Some(self.local.consensus().status().cluster_id);
                // No mirror on the public network sends its record back.
                if self.network.is_marked(source.folder)? {
                    source.floor = source.last_number().saturating_add(PUBLIC_GAP);
                }
            }
            if change.unassign.as_ref().is_some_and(|disk| !source.disks.remove(disk)) {
                return Err(Error::not_found(here(
                    "the folder is not assigned to that disk: `pinfold mirror ls` lists the ids",
                )));
            }
            source
                .bases
                .retain(|(holder, _)| change.unassign.as_deref().map(carrier).as_ref() != Some(holder));
            source.disks.extend(change.assign.clone());
            if source.disks.len() > MAX_DISKS {
                return Err(Error::too_large(format!(
                    "a folder can be assigned to at most {MAX_DISKS} disks: withdraw it from one"
                )));
            }
            Ok(Vec::new())
        };
        let source =
            self.change_source_record(self.offer_of(&folder)?.ok_or_else(not_offered)?, &apply).await?;
        let actions = [
            change.resume.then(|| "resumed the versions of".to_owned()),
            change.assign.as_ref().map(|disk| format!("let the disk {disk} carry")),
            change.unassign.as_ref().map(|disk| format!("stopped the disk {disk} from carrying")),
        ];
        for action in actions.into_iter().flatten() {
            self.audit(by, &action, &folder).await;
        }
        self.source_status(source, &folder, true)
    }

    /// Ends an offer, and deletes its key.
    #[boxed]
    pub async fn withdraw(&self, by: &Principal, path: &TreePath) -> Result<()> {
        let folder = self.managed_folder(by, path).await?;
        self.commit(vec![Op::Mirror(MirrorStep::DropSource(
            self.source_of(&folder)?.ok_or_else(not_offered)?,
        ))])
        .await?;
        self.audit(by, "withdrew the offer of", &folder).await;
        Ok(())
    }

    /// Gives up the earlier indexes that no board has any more. That costs their disks and sites a larger delta.
    #[boxed]
    pub(super) async fn drop_lost_bases(&self) -> Result<()> {
        for (id, source) in self.local.tree().sources()? {
            let indexes = source.bases.iter().map(|(_, index)| index.0.to_bytes()).collect();
            for (cid, copies) in self.copies_of(indexes).await? {
                if copies.there == 0 && copies.silent == 0 && self.stored_index(Some(cid)).await?.is_none() {
                    let forget = |source: &mut Source| {
                        source.bases.retain(|(_, index)| index.0 != cid);
                        Ok(Vec::new())
                    };
                    self.change_source_record(id, &forget).await?;
                }
            }
        }
        Ok(())
    }

    /// Frees the indexes of offers that have ended, and the keys of folders that were deleted for good.
    #[boxed]
    pub(super) async fn clean_up_sources(&self) -> Result<()> {
        let tree = self.local.tree();
        for (id, source) in tree.sources()? {
            let free = |source: &mut Source| {
                if tree.mirroring()?.offers.get(&source.folder) != Some(&id) {
                    source.floor = source.last_number();
                    (source.version, source.bases, source.disks) = Default::default();
                }
                Ok(Vec::new())
            };
            if tree.node(source.folder)?.is_none() && tree.source(id)?.as_ref() == Some(&source) {
                self.commit(vec![Op::Mirror(MirrorStep::DropSource(id))]).await?;
            } else {
                self.change_source_record(id, &free).await?;
            }
        }
        Ok(())
    }
}
