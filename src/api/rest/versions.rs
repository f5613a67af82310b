//! Versions of a name, and links to give away. pinfold's own, ipfs-cluster has none.
//!
//! | route | answer |
//! |---|---|
//! | `GET /versions/NAME` | what has the name and what had it before, newest first |
//! | `POST /versions/NAME?cid=CID` | gives the name back to that version |
//! | `DELETE /versions/NAME?cid=CID` | gives up that older version |
//! | `GET /links`, `POST /links?path=CID/a/b&name=NAME&for=7d`, `DELETE /links/ID` | what is shown to whoever has the link |

use super::{answer, no_content, Rest, RestCall};
use crate::api::query::decode_cid;
use crate::error::{Context, Error, Result};
use crate::http::Response;
use crate::input::content::ContentPath;
use crate::input::value::duration;
use cid::Cid;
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
    pub(super) async fn versions(&self, call: &RestCall) -> Result<Response> {
        answer(&self.cluster.versions(&call.name()).await?)
    }

    pub(super) async fn bring_back(&self, call: &RestCall) -> Result<Response> {
        let (name, cid) = call.version()?;
        self.cluster.bring_back(&name, cid).await?;
        Ok(no_content())
    }

    pub(super) async fn forget_version(&self, call: &RestCall) -> Result<Response> {
        let (name, cid) = call.version()?;
        self.cluster.forget_version(&name, cid).await?;
        Ok(no_content())
    }

    pub(super) async fn give_link(&self, call: &RestCall) -> Result<Response> {
        let path = ContentPath::parse(needed(call, "path")?);
        let path = path.map_err(|odd| Error::invalid(format!("error parsing path: {odd}")))?;
        let life = call.query.get("for").map_or(Ok(LIFE), |text| duration(text).context("for"));
        let name = call.query.get("name").unwrap_or_default().to_owned();
        let link = self.cluster.give_link(&path, name, life?).await?;
        answer(&self.with_urls(vec![link])?.first())
    }

    pub(super) async fn take_back_link(&self, id: &str) -> Result<Response> {
        let parsed = u64::from_str_radix(id, 16);
        let id = parsed.map_err(|_| Error::invalid(format!("\"{id}\" is not a link id")))?;
        self.cluster.take_back_link(id).await?;
        Ok(no_content())
    }
}
