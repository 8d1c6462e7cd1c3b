//! `muster fleet access`.

use clap::Args;
use muster_proto::v1::{
    AccessGrant, BoundRole, ClusterFilter, GetAccessRequest, GetAccessResponse, LeftoverRole,
};
use muster_state::auth::principal::USER_PREFIX;
use muster_views::management::resource_text;
use serde_json::{Value, json};

use super::cluster::time_json;
use super::filter::Filter;
use super::policy_format::policy_json;
use super::{fleet_failure, sample};
use crate::client::connect::Invocation;
use crate::client::remote::{Format, Remote};
use crate::format::relative_time::ago;
use crate::format::table::{or_dash, properties, table};
use crate::output::{self, Failure};
use crate::pachctl::auth::locks::lock_json;

#[derive(Debug, Args)]
pub(crate) struct Access {
    /// E-mail address of a user, or `group:NAME` or `robot:NAME`.
    principal: String,
    /// Only the clusters with these IDs.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    cluster: Vec<String>,
    #[command(flatten)]
    remote: Remote,
    // The last one, as clap continues its heading.
    #[command(flatten, next_help_heading = "Filter")]
    filter: Filter,
}

impl Access {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let filter = Some(ClusterFilter { ids: self.cluster, ..self.filter.to_message() });
        let request = GetAccessRequest { principal: self.principal, filter };
        let response = server.call(server.management().get_access(request)).await;
        let access =
            response.map_err(|status| fleet_failure(&server, "cannot get roles from", &status))?;
        output::data(&match self.remote.output {
            Format::Table => access_text(&access),
            Format::Json => format!("{:#}\n", access_json(&access)),
        })
    }
}

pub(crate) fn access_text(access: &GetAccessResponse) -> String {
    let rows: Vec<_> = access.grants.iter().map(row).collect();
    let grants = if rows.is_empty() {
        "no policy grants a role\n".to_owned()
    } else {
        table(["ROLES", "ON", "POLICY", "THROUGH", "IN"], &rows)
    };

    let rows: Vec<_> = access.leftovers.iter().map(leftover_row).collect();
    let header = ["LEFT BEHIND", "ON", "THROUGH", "IN", "REASON"];
    let leftovers = if rows.is_empty() { String::new() } else { table(header, &rows) + "\n" };

    let note = "Roles that were bound in a cluster itself are not listed.";
    format!("{}\n{grants}\n{leftovers}{note}\n", principal_properties(access))
}

fn principal_properties(access: &GetAccessResponse) -> String {
    let now = access.time.as_ref();
    let mut lines = vec![("principal", access.principal.clone())];
    if access.principal.starts_with(USER_PREFIX) {
        let groups = match access.groups_seen_at.as_ref() {
            None => "not known, so policies for the user's groups are not listed".to_owned(),
            seen => format!("{} (seen {})", or_dash(&access.groups.join(", ")), ago(seen, now)),
        };
        lines.push(("groups", groups));
    }
    if let Some(lock) = &access.lock {
        let since = ago(lock.locked_at.as_ref(), now);
        lines.push(("locked", format!("{since}; the roles apply again after an unlock")));
    }
    properties(&lines)
}

fn leftover_row(leftover: &LeftoverRole) -> [String; 5] {
    let BoundRole { project, principal, role, .. } = leftover.role.clone().unwrap_or_default();
    [
        role,
        resource_text(&project),
        principal,
        sample::text(leftover.clusters.as_ref()),
        or_dash(&leftover.reason),
    ]
}

fn leftover_json(leftover: &LeftoverRole) -> Value {
    let BoundRole { project, principal, role, .. } = leftover.role.clone().unwrap_or_default();
    json!({
        "role": role,
        "project": project,
        "principal": principal,
        "reason": leftover.reason,
        "clusters": sample::json(leftover.clusters.as_ref()),
    })
}

fn row(grant: &AccessGrant) -> [String; 5] {
    let policy = grant.policy.clone().unwrap_or_default();
    [
        policy.roles.join(", "),
        resource_text(&policy.project),
        policy.name,
        grant.through.join(", "),
        sample::text(grant.clusters.as_ref()),
    ]
}

pub(crate) fn access_json(access: &GetAccessResponse) -> Value {
    let grants = access.grants.iter().map(|it| {
        json!({
            "policy": it.policy.as_ref().map(policy_json),
            "through": it.through,
            "clusters": sample::json(it.clusters.as_ref()),
        })
    });
    json!({
        "principal": access.principal,
        "groups": access.groups,
        "groups_seen_at": time_json(access.groups_seen_at.as_ref()),
        "lock": access.lock.as_ref().map(lock_json),
        "grants": grants.collect::<Vec<_>>(),
        "leftovers": access.leftovers.iter().map(leftover_json).collect::<Vec<_>>(),
    })
}
