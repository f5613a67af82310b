//! `ipfs name`, `ipfs key`, and the records of `ipfs routing`, on the cluster's keys.

use super::call::{base_of, Form, NodeCall};
use super::reply::Reply;
use super::upload::Files;
use super::Node;
use cid::multibase::Base;
use data_encoding::BASE64;
use libp2p::PeerId;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::raw;
use pinfold_base::input::value::duration;
use pinfold_base::runtime;
use pinfold_cluster::Cluster;
use pinfold_cluster::PublishingService;
use pinfold_public::ipns;
use pinfold_state::public::{PublicChange, PublishedName, OWN_KEY};
use serde_json::{json, Value};
use std::time::Duration;

/// Kubo's default timeout for resolving a name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
/// The kind of routing event that carries a value.
const VALUE_EVENT: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameCommand {
    List,
    Generate,
    Import,
    Rename,
    Remove,
    Publish,
    Resolve,
    GetRecord,
    PutRecord,
}

/// As JSON, and as text.
type NameOutput = Result<(Value, String)>;

struct NameCall<'a> {
    node: &'a Node,
    call: &'a NodeCall,
    /// `None` is plain base58.
    base: Option<Base>,
}

pub(super) async fn answer(verb: NameCommand, node: &Node, call: &NodeCall, form: Form) -> Result<Reply> {
    let base = match call.option("ipns-base").filter(|base| !base.is_empty()) {
        Some("b58mh") => None,
        given => Some(given.map_or(Ok(Base::Base36Lower), base_of)?),
    };
    let names = NameCall { node, call, base };
    let (value, text) = match verb {
        NameCommand::List => names.list(),
        NameCommand::Generate if call.option("type").is_some_and(|kind| kind != "ed25519") => {
            Err(Error::invalid("only ed25519 keys can be generated here: omit --type, or import the key"))
        }
        NameCommand::Generate => names.add(None).await,
        NameCommand::Import => names.add(Some(file(form).await?)).await,
        NameCommand::Rename => names.rename().await,
        NameCommand::Remove => names.remove().await,
        NameCommand::Publish => names.publish().await,
        NameCommand::Resolve => names.resolve().await,
        NameCommand::GetRecord => names.get_record().await,
        NameCommand::PutRecord => names.put_record(file(form).await?).await,
    }?;
    let action = match verb {
        NameCommand::Generate | NameCommand::Import => Some("added the IPNS key"),
        NameCommand::Rename => Some("renamed the IPNS key"),
        NameCommand::Remove => Some("removed the IPNS key"),
        NameCommand::Publish | NameCommand::PutRecord => Some("published the IPNS name"),
        NameCommand::List | NameCommand::Resolve | NameCommand::GetRecord => None,
    };
    if let Some(action) = action {
        // Log the key instead of the argument, which may be a private CID.
        let name = if verb == NameCommand::Publish {
            call.option("key").unwrap_or(OWN_KEY).to_owned()
        } else {
            call.args.join(" ")
        };
        node.cluster.audit().record(node.tree.principal(), &format!("{action} {name:?}")).await;
    }
    Reply::either(call.text, &value, || text + "\n")
}

async fn file(form: Form) -> Result<Vec<u8>> {
    let mut files = Files::open(form)?;
    let content = if files.next().await? { files.whole(ipns::MAX_RECORD).await? } else { None };
    content.map(Vec::from).ok_or_else(|| Error::invalid("this needs one file of at most 10 KiB"))
}

fn path(text: &str) -> Result<ContentPath> {
    ContentPath::parse(text).map_err(|why| Error::invalid(format!("invalid path {text:?}: {why}")))
}

/// An `/ipns/…` path with the name replaced by what it stands for.
pub(super) async fn resolved(cluster: &Cluster, text: &str, fresh: bool) -> Result<String> {
    let target = cluster.network().target(path(text)?, fresh).await?;
    Ok(target
        .path
        .names
        .iter()
        .fold(format!("/ipfs/{}", target.root), |path, name| format!("{path}/{}", raw::text(name))))
}

impl NameCall<'_> {
    fn id(&self, id: &str) -> String {
        let written = |id: PeerId| self.base.map_or_else(|| id.to_string(), |base| ipns::text_in(&id, base));
        ipns::parse(id).map(written).unwrap_or_default()
    }

    fn is_offline(&self) -> bool {
        self.call.offline || self.call.flag("allow-offline", false)
    }

    fn listing(&self, keys: &[(String, String)]) -> NameOutput {
        let line = |(name, id): &(String, String)| {
            if self.call.flag("l", false) {
                format!("{} {name} ", self.id(id))
            } else {
                name.clone()
            }
        };
        let objects: Vec<Value> =
            keys.iter().map(|(name, id)| json!({ "Name": name, "Id": self.id(id) })).collect();
        Ok((json!({ "Keys": objects }), keys.iter().map(line).collect::<Vec<_>>().join("\n")))
    }

    /// Until the cluster has a key `self`, that is the node's own, as in Kubo.
    fn list(&self) -> NameOutput {
        let mut keys = self.node.cluster.local().publicity()?.keys;
        let own = match keys.remove(OWN_KEY) {
            Some(key) => key.id,
            None => self.node.embedded()?.host().peer_id().to_string(),
        };
        self.listing(&Vec::from_iter(
            [(OWN_KEY.to_owned(), own)].into_iter().chain(keys.into_iter().map(|(name, key)| (name, key.id))),
        ))
    }

    async fn add(&self, given: Option<Vec<u8>>) -> NameOutput {
        let (cluster, name) = (&self.node.cluster, &self.call.args[0]);
        cluster.publishing().need_own_key().await?;
        let id = self.id(&cluster.publishing().add_key(name, given).await?.to_string());
        Ok((json!({ "Name": name, "Id": id }), id))
    }

    async fn rename(&self) -> NameOutput {
        let (cluster, from, to) = (&self.node.cluster, &self.call.args[0], &self.call.args[1]);
        cluster.local().catch_up().await?;
        let row = cluster.local().publicity()?;
        let id = self.id(&row.key(from)?.1.id);
        cluster
            .network()
            .change_publicity(PublicChange::RenameKey {
                from: from.clone(),
                to: to.clone(),
                replace: self.call.flag("force", false),
            })
            .await?;
        Ok((
            json!({ "Was": from, "Now": to, "Id": id, "Overwrite": row.keys.contains_key(to) }),
            format!("Key {id} renamed to {to}"),
        ))
    }

    async fn remove(&self) -> NameOutput {
        let cluster = &self.node.cluster;
        cluster.local().catch_up().await?;
        let row = cluster.local().publicity()?;
        let keys = self
            .call
            .args
            .iter()
            .map(|word| row.key(word).map(|(name, key)| (name.clone(), key.id.clone())))
            .collect::<Result<Vec<_>>>()?;
        for (name, _) in &keys {
            cluster.network().change_publicity(PublicChange::RemoveKey(name.clone())).await?;
        }
        self.listing(&keys)
    }

    async fn publish(&self) -> NameOutput {
        let (cluster, call, path) = (&self.node.cluster, self.call, path(&self.call.args[0])?);
        let span = |name: &str, default| {
            call.option(name).map_or(Ok(default), duration).context(format!("error parsing {name} option"))
        };
        let (value, sequence) =
            (path.to_string(), call.number("sequence").unwrap_or(0).max(0).unsigned_abs());
        let new = PublishedName {
            value: value.clone(),
            sequence,
            lifetime: span("lifetime", PublishingService::NAME_LIFETIME)?,
            ttl: span("ttl", PublishingService::NAME_TTL)?,
        };
        if call.flag("resolve", true) {
            runtime::timeout(RESOLVE_TIMEOUT, &value, cluster.network().resolve(&path)).await?;
        }
        let id = self.id(&cluster
            .publishing()
            .publish(call.option("key").unwrap_or(OWN_KEY), new, self.is_offline())
            .await?);
        Ok((json!({ "Name": id, "Value": value }), format!("Published to {id}: {value}")))
    }

    async fn resolve(&self) -> NameOutput {
        let (cluster, fresh) = (&self.node.cluster, self.call.flag("nocache", false));
        let asked = match self.call.args.first() {
            Some(word) => word.trim_start_matches("/ipns/").to_owned(),
            None => cluster.local().publicity()?.key(OWN_KEY)?.1.id.clone(),
        };
        let (name, below) = asked.split_at(asked.find('/').unwrap_or(asked.len()));
        let path = match self.call.flag("recursive", true) {
            true => resolved(cluster, &format!("/ipns/{asked}"), fresh).await?,
            false => cluster.network().look_up(name, fresh).await?.0.value + below,
        };
        Ok((json!({ "Path": path }), path))
    }

    fn record_name(&self) -> Result<PeerId> {
        let name = self.call.args[0].strip_prefix("/ipns/").and_then(ipns::parse);
        name.ok_or_else(|| Error::invalid("only IPNS records are supported: the key must be /ipns/k51…"))
    }

    async fn get_record(&self) -> NameOutput {
        let (pointer, _) =
            self.node.cluster.network().look_up(&ipns::text(&self.record_name()?), true).await?;
        let record = BASE64.encode(&pointer.record);
        Ok((json!({ "Extra": record, "ID": "", "Responses": null, "Type": VALUE_EVENT }), record))
    }

    async fn put_record(&self, record: Vec<u8>) -> NameOutput {
        let name = self.record_name()?;
        self.node.cluster.network().import_record(&name, record, self.is_offline()).await?;
        Ok((
            json!({ "Extra": "", "ID": name.to_string(), "Responses": null, "Type": VALUE_EVENT }),
            name.to_string(),
        ))
    }
}
