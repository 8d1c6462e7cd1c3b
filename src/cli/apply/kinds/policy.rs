//! The section `policies`.

use std::collections::BTreeMap;

use muster_proto::v1::{AccessPolicy, ListPoliciesRequest, RemovePolicyRequest, SetPolicyRequest};
use muster_state::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Context, Kind, Target, is_default};
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::Problem;
use crate::apply::request::Request;
use crate::client::connect::Server;

/// Roles that agents keep in force in the selected clusters.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct Policy {
    #[serde(default, skip_serializing_if = "is_default")]
    description: String,
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    selector: String,
    /// `user:…`, `group:…`, `robot:…` or `allClusterUsers`.
    principals: Vec<String>,
    /// Pachyderm's roles, such as `repoReader`.
    roles: Vec<String>,
    /// The roles are bound on this project instead of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    project: String,
    /// The roles also end with the policy where they were given by hand before.
    #[serde(default, skip_serializing_if = "is_default")]
    take_over: bool,
}

impl Kind for Policy {
    const SECTION: &'static str = "policies";
    const NOUN: &'static str = "policy";
    const COUNT_MAX: usize = limits::POLICIES_MAX;
    const NARROWING_FIELDS: &'static [&'static str] = &["project"];

    type Stored = AccessPolicy;

    async fn list(server: &Server) -> Result<BTreeMap<String, AccessPolicy>, Status> {
        let request = ListPoliciesRequest { definitions_only: true, ..<_>::default() };
        let all = server.call(server.management().list_policies(request)).await?.policies;
        Ok(all
            .into_iter()
            .filter_map(|status| status.policy)
            .map(|policy| (policy.name.clone(), policy))
            .collect())
    }

    fn exported(stored: &AccessPolicy) -> Policy {
        let AccessPolicy { selector, principals, roles, project, description, take_over, .. } =
            stored.clone();
        Policy { description, selector, principals, roles, project, take_over }
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, AccessPolicy>,
    ) -> Result<Outcome, Problem> {
        let Policy { description, selector, principals, roles, project, take_over } = self.clone();
        let name = target.name.to_owned();
        let policy = Some(AccessPolicy {
            name,
            selector,
            principals,
            roles,
            project,
            description,
            take_over,
        });

        let check = SetPolicyRequest { policy: policy.clone(), dry_run: true, keep_newer: false };
        let plan = context.server.call(context.server.management().set_policy(check)).await?;
        let old = target.stored.map(Policy::exported);
        let new = Policy::exported(&plan.current.unwrap_or_default());

        let request = SetPolicyRequest { policy, dry_run: false, keep_newer: false };
        let change = Change::new(Request::SetPolicy(request)).compare(old.as_ref(), &new);
        Ok(Outcome::Change(change))
    }

    async fn prune(
        _: &Context<'_>,
        name: &str,
        _: &AccessPolicy,
    ) -> Result<Option<Outcome>, Status> {
        let request =
            RemovePolicyRequest { name: name.to_owned(), dry_run: false, keep_newer: false };
        Ok(Some(Outcome::Change(Change::new(Request::RemovePolicy(request)))))
    }
}
