//! A delivered test alert clears the "cannot deliver alerts" reports, on whichever board made them.

use super::HealthService;
use pinfold_net::rpc::Method;
use pinfold_peer::monitor::AlertGroup;
use pinfold_peer::rpc::Handlers;
use std::time::Duration;

/// A test has reached the recipients of the cluster's settings. Since 0.22.
const PASSED_TEST: Method<(), ()> = Method::of_members("cluster.passed_test", Duration::from_secs(2));

pub(super) fn answers(calls: &Handlers<'_, HealthService>) {
    calls.one(&PASSED_TEST, |service, _, ()| {
        Box::pin(async move {
            service.withdraw_undelivered(AlertGroup::Cluster).await;
            Ok(())
        })
    });
}

impl HealthService {
    pub(crate) async fn announce_passed_test(&self, group: AlertGroup) {
        self.withdraw_undelivered(group).await;
        if let AlertGroup::Cluster = group {
            let others = self.local.member_ids().into_iter().filter(|peer| *peer != self.local.me);
            // A board that does not answer keeps its report until its next alert.
            futures::future::join_all(others.map(|peer| self.local.rpc.ask(peer, &PASSED_TEST, &()))).await;
        }
    }

    async fn withdraw_undelivered(&self, group: AlertGroup) {
        self.metrics.note_passed_test(group);
        self.ping_all().await;
    }
}
