//! The section `policies`.

use muster_base::calendar::{TimeInput, Zone};
use muster_proto::v1::AccessPolicy;
use muster_state::selector::named_clusters::ClusterChoice;
use prost_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{EntryProblem, Kind, check_choice, is_default, selector_of};
use crate::fleet::rfc3339;

/// Roles that agents keep in force in the selected clusters.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// IDs of the clusters. With `selector`, a cluster must fit both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clusters: Option<Vec<String>>,
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// For all clusters of the fleet, instead of `selector` and `clusters`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub all: bool,
    /// `user:…`, `group:…`, `robot:…` or `allClusterUsers`.
    pub principals: Vec<String>,
    /// Pachyderm's roles, such as `repoReader`.
    pub roles: Vec<String>,
    /// The roles are bound on this project instead of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub project: String,
    /// The roles also end with the policy where they were given by hand before.
    #[serde(default, skip_serializing_if = "is_default")]
    pub take_over: bool,
    /// When the policy ends by itself, in RFC 3339, such as `2030-01-31T18:00:00Z`. Afterwards the entry
    /// has no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub until: String,
}

impl Kind for Policy {
    const SECTION: &'static str = "policies";
    const NOUN: &'static str = "policy";
    const NARROWING_FIELDS: &'static [&'static str] = &["clusters", "project", "until"];
}

impl Policy {
    pub fn of(stored: &AccessPolicy) -> Policy {
        let ClusterChoice { ids, labels } = ClusterChoice::of(&stored.selector);
        Policy {
            description: stored.description.clone(),
            all: ids.is_empty() && labels.is_empty(),
            clusters: (!ids.is_empty()).then_some(ids),
            selector: (!labels.is_empty()).then_some(labels),
            principals: stored.principals.clone(),
            roles: stored.roles.clone(),
            project: stored.project.clone(),
            take_over: stored.take_over,
            until: rfc3339(stored.end),
        }
    }

    pub fn to_message(&self, name: &str) -> Result<AccessPolicy, EntryProblem> {
        check_choice(self.all, self.selector.as_deref(), self.clusters.is_some())?;
        Ok(AccessPolicy {
            name: name.to_owned(),
            selector: selector_of(
                self.clusters.clone(),
                self.selector.clone().unwrap_or_default(),
            )?,
            principals: self.principals.clone(),
            roles: self.roles.clone(),
            project: self.project.clone(),
            description: self.description.clone(),
            take_over: self.take_over,
            end: parse_end(&self.until)?,
            declared: true,
        })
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
