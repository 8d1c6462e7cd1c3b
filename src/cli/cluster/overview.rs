//! The part of `muster status` about changes that have not reached all clusters.

use std::time::Duration;

use muster_proto::v1::{
    GetLicenseDeliveryRequest, GetLicenseDeliveryResponse, ListLocksRequest, ListLocksResponse,
    ListPoliciesRequest, ListPoliciesResponse, PolicyStatus,
};
use serde::Serialize;

use super::sample::{self, SampleJson};
use crate::client::connect::{Server, with_timeout};
use crate::status::StatusProblem;

/// So that `muster status` responds within a few seconds.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Policies that a problem names.
const SHOWN_MAX: usize = 3;

pub(crate) struct ManagementOverview {
    license: GetLicenseDeliveryResponse,
    policies: ListPoliciesResponse,
    /// The first page.
    locks: ListLocksResponse,
}

#[derive(Serialize)]
pub(crate) struct OverviewJson<'a> {
    license_pending: SampleJson,
    newer_state: SampleJson,
    unconfirmed_locks: Vec<&'a str>,
    lost_locks: &'a [String],
    pending_policies: Vec<&'a str>,
    drifted_policies: Vec<&'a str>,
}

impl ManagementOverview {
    /// None if a request fails, as with a role that does not show the fleet.
    pub(crate) async fn fetch(server: &Server) -> Option<ManagementOverview> {
        let [mut license, mut policies, mut locks] = [(); 3].map(|()| server.management());
        let requests = async {
            tokio::try_join!(
                license.get_license_delivery(GetLicenseDeliveryRequest {}),
                policies.list_policies(ListPoliciesRequest::default()),
                locks.list_locks(ListLocksRequest::default()),
            )
        };
        let (license, policies, locks) = with_timeout(TIMEOUT, Box::pin(requests)).await.ok()?;
        Some(ManagementOverview {
            license: license.into_inner(),
            policies: policies.into_inner(),
            locks: locks.into_inner(),
        })
    }

    /// The names of the policies for which `count` is not 0.
    fn policies_with(&self, count: impl Fn(&PolicyStatus) -> u64) -> Vec<&str> {
        let found = self.policies.policies.iter().filter(|it| count(it) > 0);
        found.filter_map(|it| it.policy.as_ref()).map(|it| it.name.as_str()).collect()
    }

    fn pending_policies(&self) -> Vec<&str> {
        self.policies_with(|it| sample::total(it.pending.as_ref()))
    }

    fn drifted_policies(&self) -> Vec<&str> {
        self.policies_with(|it| sample::total(it.drifted.as_ref()))
    }

    fn unconfirmed_locks(&self) -> Vec<&str> {
        let found = self.locks.locks.iter().filter(|it| it.pending + it.unreachable > 0);
        found.filter_map(|it| it.lock.as_ref()).map(|it| it.user.as_str()).collect()
    }

    pub(crate) fn problems(&self) -> Vec<StatusProblem> {
        let mut problems = Vec::new();

        let cluster_checks = [
            (
                self.license.pending.as_ref(),
                "the current license has not reached",
                "muster cluster list --license-pending",
            ),
            (
                self.policies.newer_state.as_ref(),
                "policies or locks that a restore has lost are in force in",
                "muster policy list",
            ),
        ];
        for (clusters, text, command) in cluster_checks {
            if sample::total(clusters) > 0 {
                let text = format!("{text} {}", sample::text(clusters));
                problems.push(StatusProblem { text, command: command.to_owned() });
            }
        }

        let name_checks = [
            (
                self.locks.lost.iter().map(String::as_str).collect(),
                "locks that Muster has lost remain",
                "muster user list-locks",
            ),
            (self.unconfirmed_locks(), "locks are not confirmed", "muster user list-locks"),
            (self.pending_policies(), "policies are not applied", "muster policy list"),
            (self.drifted_policies(), "policies have drift", "muster policy list"),
        ];
        for (names, text, command) in name_checks {
            if !names.is_empty() {
                let text = format!("{text} in some managed clusters: {}", first_names(names));
                problems.push(StatusProblem { text, command: command.to_owned() });
            }
        }
        problems
    }

    pub(crate) fn json(&self) -> OverviewJson<'_> {
        OverviewJson {
            license_pending: sample::json(self.license.pending.as_ref()),
            newer_state: sample::json(self.policies.newer_state.as_ref()),
            unconfirmed_locks: self.unconfirmed_locks(),
            lost_locks: &self.locks.lost,
            pending_policies: self.pending_policies(),
            drifted_policies: self.drifted_policies(),
        }
    }
}

fn first_names(mut names: Vec<&str>) -> String {
    if names.len() > SHOWN_MAX {
        names.truncate(SHOWN_MAX);
        names.push("…");
    }
    names.join(", ")
}
