//! Sources and mirrors.

use super::content::{labelled, CAR};
use super::{answer, form, no_content, Rest, RestCall, MAX_FORM};
use crate::http::recheck::while_allowed;
use crate::http::{streamed, Response};
use futures::StreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_cluster::mirrors::{DeltaRequest, MAX_RECEIPTS};

/// Enough for the largest receipts of all sites on a disk.
pub(super) const MAX_DELTA_REQUEST: usize = MAX_RECEIPTS * (256 << 10) + MAX_FORM;

impl Rest {
    /// One function for all these routes keeps the executable small.
    #[boxed]
    pub(super) async fn mirrors(&self, method: &str, mut call: RestCall) -> Result<Response> {
        const SETTINGS: &str = r#"{"name": "/ipns/k51…", "limit": 10000000000}"#;
        let (service, by, path, route) =
            (self.cluster.mirrors(), &call.principal.clone(), &call.tree_path()?, call.word(0).to_owned());
        match (method, &*route) {
            ("PUT", "sources") => answer(&service.offer(by, path).await?),
            ("PATCH", "sources") => answer(
                &service.change_source(by, path, &form(&mut call, r#"{"resume": true}"#).await?).await?,
            ),
            ("DELETE", "sources") => service.withdraw(by, path).await.map(|()| no_content()),
            ("GET", "mirrors") => answer(&service.list(by)?),
            ("PUT", "mirrors") => {
                answer(&service.add_mirror(by, path, &form(&mut call, SETTINGS).await?).await?)
            }
            ("PATCH", "mirrors") => {
                answer(&service.change_mirror(by, path, &form(&mut call, SETTINGS).await?).await?)
            }
            ("POST", "mirrors") => answer(&service.update_now(by, path).await?),
            ("DELETE", "mirrors") => service.detach(by, path).await.map(|()| no_content()),
            ("GET", "mirror-receipts") => answer(&service.receipt(by, path).await?),
            ("POST", "mirror-imports") => {
                let unread_record = call.query.number("unread-record")?;
                answer(&service.import(by, path, call.body.boxed(), unread_record).await?)
            }
            ("GET", "mirror-disks") => answer(&service.disks(by).await?),
            ("GET", "mirror-sync") => answer(&service.sync_jobs(by).await?),
            ("POST", "mirror-sync") => {
                service.start_sync(by, form(&mut call, "{}").await?).await.map(|()| no_content())
            }
            _ => Err(Error::not_found("not found")),
        }
    }

    pub(super) async fn delta(&self, call: RestCall) -> Result<Response> {
        let (service, files) = (self.cluster.mirrors().clone(), self.files(&call));
        let request: DeltaRequest = serde_json::from_slice(&call.body.collect(MAX_DELTA_REQUEST).await?)
            .map_err(|_| {
                Error::invalid("the request body must be JSON with a source's `name` and `receipts`")
            })?;
        let (name, disk) = (request.name.clone(), request.disk.clone());
        let archive = Response::new(streamed(service.export(&call.principal, request).await?, None));
        while_allowed(labelled(archive, CAR), files, move |files| {
            service.check_delta(files.principal(), &name, disk.as_deref()).map(drop)
        })
    }
}
