//! The section `policies`.

use std::collections::BTreeMap;

use muster_base::calendar::{TimeInput, Zone};
use muster_proto::v1::{AccessPolicy, ListPoliciesRequest, RemovePolicyRequest, SetPolicyRequest};
use muster_state::limits;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::fleet::rfc3339;
use prost_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Context, Kind, Target, is_default};
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::Request;
use crate::arguments::times::end_text;
use crate::client::connect::Server;
use crate::environment::Environment;

/// Roles that agents keep in force in the selected clusters.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct Policy {
    #[serde(default, skip_serializing_if = "is_default")]
    description: String,
    /// IDs of the clusters. A policy needs this key or `selector`; with both, a cluster must fit both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::apply) clusters: Option<Vec<String>>,
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    selector: Option<String>,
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
    /// When the policy ends by itself, in RFC 3339, such as `2030-01-31T18:00:00Z`. Afterwards the entry
    /// has no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    until: String,
}

impl Kind for Policy {
    const SECTION: &'static str = "policies";
    const NOUN: &'static str = "policy";
    const COUNT_MAX: usize = limits::POLICIES_MAX;
    const NARROWING_FIELDS: &'static [&'static str] = &["clusters", "project", "until"];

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
        let AccessPolicy {
            selector, principals, roles, project, description, take_over, end, ..
        } = stored.clone();
        let ClusterChoice { ids, labels } = ClusterChoice::of(&selector);
        let selector = (ids.is_empty() || !labels.is_empty()).then_some(labels);
        let clusters = (!ids.is_empty()).then_some(ids);
        Policy {
            description,
            clusters,
            selector,
            principals,
            roles,
            project,
            take_over,
            until: rfc3339(end),
        }
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, AccessPolicy>,
    ) -> Result<Outcome, EntryProblem> {
        let Policy {
            description,
            clusters,
            selector,
            principals,
            roles,
            project,
            take_over,
            until,
        } = self.clone();
        if clusters.is_none() && selector.is_none() {
            return Err(EntryProblem::new(
                "selector",
                "it is missing: give it, or `clusters`; an empty selector means all clusters",
            ));
        }
        let selector = super::selector_of(clusters, selector.unwrap_or_default())?;
        let name = target.name.to_owned();
        let end = parse_end(&until)?;
        let policy = AccessPolicy {
            name,
            selector,
            principals,
            roles,
            project,
            description,
            take_over,
            end,
            declared: true,
        };

        let check = SetPolicyRequest {
            policy: Some(policy.clone()),
            dry_run: true,
            force: context.forces,
            ..SetPolicyRequest::default()
        };
        let plan = context.server.call(context.server.management().set_policy(check)).await?;
        if plan.current.is_none() && target.stored.is_none() {
            return Ok(Outcome::Skip(format!("it has ended at {}", rfc3339(end))));
        }

        let old = target.stored.map(Policy::exported);
        let new = Policy::exported(plan.current.as_ref().unwrap_or(&policy));
        let request = SetPolicyRequest {
            policy: Some(policy),
            dry_run: false,
            force: context.forces,
            ..SetPolicyRequest::default()
        };
        let mut change = Change::new(Request::SetPolicy(request)).compare(old.as_ref(), &new);
        if let Some(end) = end
            && change.fields.iter().any(|it| it.field == "until")
        {
            let zone = Environment::from_process().time_zone().unwrap_or_default();
            change.notes.push(format!("it {}", end_text(end, until.parse().ok(), zone)));
        }
        Ok(Outcome::Change(change))
    }

    async fn prune(_: &Context<'_>, name: &str, stored: &AccessPolicy) -> Result<Outcome, Status> {
        if stored.end.is_some() && !stored.declared {
            return Ok(super::spare_temporary_entry());
        }
        let request =
            RemovePolicyRequest { name: name.to_owned(), dry_run: false, keep_newer: false };
        Ok(Outcome::Change(Change::new(Request::RemovePolicy(request))))
    }
}

/// A duration would begin again with each `apply`, and a time without an offset depends on the machine.
fn parse_end(text: &str) -> Result<Option<Timestamp>, EntryProblem> {
    if text.is_empty() {
        return Ok(None);
    }
    let end = TimeInput::parse_fixed(text, Zone::default())
        .map_err(|text| EntryProblem::new("until", text))?;
    Ok(Some(Timestamp { nanos: 0, ..end }))
}
