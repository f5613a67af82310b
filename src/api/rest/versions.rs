//! Versions of a name, and links to give away. pinfold's own, ipfs-cluster has none.
//!
//! | route | answer |
//! |---|---|
//! | `GET /versions/NAME` | what has the name and what had it before, newest first |
//! | `POST /versions/NAME?cid=CID` | gives the name back to that version |
//! | `DELETE /versions/NAME?cid=CID` | gives up that older version |
//! | `GET /links`, `POST /links?path=CID/a/b&name=NAME&for=7d`, `DELETE /links/ID` | what is shown to whoever has the link |

use super::{answer, no_content, switch, Rest, RestCall};
use crate::http::Response;
use crate::query::decode_cid;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::duration;
use pinfold_base::types::ContentVersion;
use pinfold_cluster::ReplicaSummary;
use pinfold_state::tree::Node;
use std::time::Duration;

/// How long a link is open, unless it is said.
const LIFE: Duration = Duration::from_secs(7 * 24 * 3_600);

fn needed<'c>(call: &'c RestCall, name: &str) -> Result<&'c str> {
    call.query.get(name).ok_or_else(|| Error::invalid(format!("parameter {name} is missing")))
}

impl RestCall {
    /// The name of `/versions/NAME`, which may have slashes, and the version that is meant.
    fn version(&self) -> Result<(String, Cid)> {
        Ok((self.name(), decode_cid(needed(self, "cid")?)?))
    }

    fn name(&self) -> String {
        self.path.get(1..).unwrap_or_default().join("/")
    }
}

impl Rest {
    /// The versions of the file that a call names; none if the name is a pin's.
    async fn file_versions(&self, call: &RestCall) -> Result<Vec<Node>> {
        match call.tree_path() {
            Ok(path) if self.cluster.local().has_tree() => self.files(call).versions(&path).await,
            _ => Ok(Vec::new()),
        }
    }

    /// The version of a file that a call names by its CID, an older one if there are two.
    async fn file_version(&self, call: &RestCall) -> Result<Option<Node>> {
        let (_, cid) = call.version()?;
        if !self.cluster.local().has_tree() {
            return Ok(None);
        }
        let (files, mut all) = (self.editing(call).await?, self.file_versions(call).await?);
        all.sort_by_key(|node| node.origin.is_none());
        for node in all {
            if files.content(&node).await?.cid == cid {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    pub(super) async fn versions(&self, call: &RestCall) -> Result<Response> {
        let (files, mut all) = (self.files(call), Vec::new());
        for node in self.file_versions(call).await? {
            let ReplicaSummary { copies, wanted, .. } = files.replica_summary(&node).await?;
            all.push(ContentVersion {
                cid: files.content(&node).await?.cid.to_string(),
                created: Timestamp::from_unix_nanos(node.created),
                replaced: node.origin.as_ref().map(|origin| Timestamp::from_unix_nanos(origin.at)),
                size: Some(node.size),
                copies,
                wanted,
            });
        }
        if all.first().is_none_or(|newest| newest.replaced.is_some()) {
            all.splice(..0, self.cluster.pins().versions(&call.name()).await?);
        }
        answer(&all)
    }

    pub(super) async fn bring_back(&self, call: &RestCall) -> Result<Response> {
        let (name, cid) = call.version()?;
        match self.file_version(call).await? {
            Some(node) if node.origin.is_none() => {}
            Some(node) => self.files(call).revert(&call.tree_path()?, node.id).await?,
            None => self.cluster.pins().bring_back(&name, cid).await?,
        }
        Ok(no_content())
    }

    pub(super) async fn forget_version(&self, call: &RestCall) -> Result<Response> {
        let (name, cid) = call.version()?;
        match self.file_version(call).await?.filter(|node| node.origin.is_some()) {
            Some(node) => self.files(call).forget(Some(node.id)).await?,
            None => self.cluster.pins().forget_version(&name, cid).await?,
        }
        Ok(no_content())
    }

    pub(super) async fn give_link(&self, call: &RestCall) -> Result<Response> {
        let life = call.query.get("for").map_or(Ok(LIFE), |text| duration(text).context("for"))?;
        let link = if let Some(file) = call.query.get("file") {
            let files = self.editing(call).await?;
            files.share(&files.get(&TreePath::parse(file)?)?, switch(call, "follow")?, life).await?
        } else {
            let path = ContentPath::parse(needed(call, "path")?);
            let path = path.map_err(|odd| Error::invalid(format!("error parsing path: {odd}")))?;
            let name = call.query.get("name").unwrap_or_default().to_owned();
            self.files(call).share_pinned(&path, name, life).await?
        };
        answer(&self.with_urls(vec![link])?.first())
    }

    pub(super) async fn take_back_link(&self, call: &RestCall) -> Result<Response> {
        let id = call.word(1);
        let parsed = u64::from_str_radix(id, 16);
        let id = parsed.map_err(|_| Error::invalid(format!("\"{id}\" is not a link id")))?;
        self.files(call).unshare(id).await?;
        Ok(no_content())
    }
}
