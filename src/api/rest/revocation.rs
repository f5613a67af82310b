//! Ties each download to the permission that it depends on.

use super::shared::invalid_link;
use super::{Rest, RestCall};
use crate::http::recheck::{while_allowed, while_readable};
use crate::http::routes::Route;
use crate::http::Response;
use pinfold_base::error::Result;
use pinfold_base::input::path::TreePath;
use pinfold_cluster::files::LinkAccess;

impl Rest {
    /// Answers a call. A download ends when its link is revoked, or its caller may no longer read it.
    pub(super) async fn answer_revocably(&self, route: &Route<Rest>, call: RestCall) -> Result<Response> {
        let files = self.files(&call);
        let is_archive = matches!(call.query.get("format"), Some("tar" | "zip"));
        match (route.method, call.word(0)) {
            ("GET", "shared") => {
                let (service, word) = (self.cluster.files().clone(), call.word(1).to_owned());
                let visit = move || {
                    service.visit(service.link_id(&word)?.ok_or_else(invalid_link)?)?.ok_or_else(invalid_link)
                };
                let mut grant = match (visit(), TreePath::of(call.path.iter().skip(2))) {
                    (Ok(LinkAccess::View(shared)), Ok(path)) => Some(shared.read_grant(&path, is_archive)?),
                    _ => None,
                };
                Ok(while_allowed((route.answer)(self, call).await?, files, move |_| {
                    visit()?;
                    grant.as_mut().map_or(Ok(()), |grant| grant.check())
                }))
            }
            ("GET", "ipfs") => {
                let root = call.word(1).to_owned();
                Ok(while_readable((route.answer)(self, call).await?, files, vec![root]))
            }
            ("GET" | "PROPFIND", "files" | "dav" | "manifest") => {
                // Let the route report the bad path in its own format.
                let Ok(path) = call.tree_path() else { return (route.answer)(self, call).await };
                let is_recursive = is_archive
                    || call.query.get("search").is_some()
                    || route.method == "PROPFIND" && !matches!(call.header("depth"), Some("0" | "1"));
                let mut grant = files.read_grant(&path, is_recursive).await?;
                Ok(while_allowed((route.answer)(self, call).await?, files, move |_| grant.check()))
            }
            _ => (route.answer)(self, call).await,
        }
    }
}
