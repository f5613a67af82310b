//! Ties each download to the permission that it depends on.

use super::shared::invalid_link;
use super::{Rest, RestCall};
use crate::http::recheck::{while_allowed, while_readable};
use crate::http::routes::Route;
use crate::http::Response;
use pinfold_base::error::Result;
use pinfold_base::input::path::TreePath;
use pinfold_files::LinkAccess;

impl Rest {
    /// Answers a call. A download ends when its caller may no longer read it.
    pub(super) async fn answer_revocably(&self, route: &Route<Rest>, call: RestCall) -> Result<Response> {
        let files = self.files(&call);
        match (route.method, call.word(0)) {
            ("GET", "ipfs") => {
                let root = call.word(1).to_owned();
                while_readable((route.answer)(self, call).await?, files, vec![root])
            }
            ("GET" | "PROPFIND", "files" | "dav" | "manifest") => {
                // Let the route report the bad path in its own format.
                let Ok(path) = call.tree_path() else { return (route.answer)(self, call).await };
                let is_recursive = is_archive(&call)
                    || call.query.get("search").is_some()
                    || route.method == "PROPFIND" && !matches!(call.header("depth"), Some("0" | "1"));
                let mut grant = files.read_grant(&path, is_recursive).await?;
                while_allowed((route.answer)(self, call).await?, files, move |_| grant.check())
            }
            _ => (route.answer)(self, call).await,
        }
    }

    /// Answers a visitor of a share link. A download ends when the link does.
    pub(super) async fn linked_revocably(&self, call: RestCall) -> Result<Response> {
        let files = self.files(&call);
        let (service, word) = (self.cluster.files().clone(), call.word(1).to_owned());
        let visit = move || {
            service.visit(service.link_id(&word)?.ok_or_else(invalid_link)?)?.ok_or_else(invalid_link)
        };
        let mut grant = match (visit(), TreePath::of(call.path.iter().skip(2))) {
            (Ok(LinkAccess::View(shared)), Ok(path)) => Some(shared.read_grant(&path, is_archive(&call))?),
            _ => None,
        };
        while_allowed(self.linked(call).await?, files, move |_| {
            visit()?;
            grant.as_mut().map_or(Ok(()), |grant| grant.check())
        })
    }
}

fn is_archive(call: &RestCall) -> bool {
    matches!(call.query.get("format"), Some("tar" | "zip"))
}
