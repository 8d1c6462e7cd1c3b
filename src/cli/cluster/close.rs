//! `muster cluster close`: takes Pachyderm's default roles from all users of managed clusters.
//!
//! Agents remove only roles that a policy owns. So a policy takes each role over, and is then deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::entropy;
use muster_proto::v1::{
    AccessPolicy, AccessRow, ClusterFilter, ListAccessRequest, ListPoliciesRequest,
    ListPoliciesResponse, RemovePolicyRequest, SetPolicyRequest,
};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_state::{LogTime, limits};
use muster_text::escape::escape;
use muster_text::go_duration;
use muster_views::review::MUSTER;

use super::default_roles::{DEFAULT_ROLES, DefaultRole};
use super::no_match;
use crate::access::review;
use crate::arguments::confirm::require_yes;
use crate::client::connect::{Invocation, Server};
use crate::client::poll::Poll;
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Exit, Failure};

/// If this command is interrupted, its policies end by themselves this long after its wait.
const POLICY_GRACE: Duration = Duration::from_mins(5);

#[derive(Debug, Args)]
pub(crate) struct Close {
    /// The clusters.
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// All clusters.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// How long to wait for the agents.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration::parse)]
    wait: Duration,
    /// Print the plan, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

/// What the access report says about the selected clusters.
#[derive(Default)]
struct Report {
    rows: Vec<AccessRow>,
    /// Why clusters cannot be closed.
    gaps: Vec<String>,
}

impl Close {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        server.announce();
        let unknown = no_match::unknown_ids(&server, &self.ids).await;
        if !unknown.is_empty() {
            return Err(unknown
                .into_iter()
                .fold(Failure::new("nothing was closed"), Failure::cause));
        }
        let Report { rows, mut gaps } = self.report(&server, invocation).await?;
        gaps.extend(open_by_policy(&rows));

        let mut policies = Vec::new();
        for default in DEFAULT_ROLES {
            let ids = clusters_with(&rows, default);
            if !ids.is_empty() {
                let (role, resource) = (default.role, default.resource_text());
                let ids = escape(&ids.join(", ")).into_owned();
                output::data(&format!("take {role} on {resource} from all users in: {ids}\n"))?;
            }
            policies.extend(selectors(&ids).into_iter().map(|it| self.policy(default, it)));
        }

        if policies.is_empty() {
            output::data(
                "nothing to take: no agent reports a default role that all users have outside a policy\n",
            )?;
        } else if !self.dry_run {
            if !self.yes {
                require_yes("Users without another role can then no longer write there", "--yes")?;
            }
            gaps.extend(self.withdraw(&server, &policies, invocation).await?);
        }
        if gaps.is_empty() {
            return Ok(());
        }
        let failure = Failure::new("some clusters may still be open").exit(Exit::Degraded);
        let failure = gaps.into_iter().fold(failure, Failure::cause);
        Err(failure.hint("repair that, and repeat this command"))
    }

    async fn report(&self, server: &Server, invocation: &Invocation) -> Result<Report, Failure> {
        let mut request = ListAccessRequest {
            filter: Some(ClusterFilter { ids: self.ids.clone(), ..ClusterFilter::default() }),
            principals: vec![ALL_CLUSTER_USERS.to_owned()],
            ..ListAccessRequest::default()
        };
        let mut report = Report::default();
        // The last report can be an hour old, and somebody may have opened a cluster since.
        let mut page = review::refresh(server, &request, self.wait, invocation).await?;
        loop {
            if request.page_token.is_empty() {
                report
                    .gaps
                    .extend(page.gaps.iter().map(|it| format!("{}: {}", it.cluster, it.detail)));
                report.gaps.extend(page.warnings);
            }
            report.rows.extend(page.rows.into_iter().filter(|row| row.cluster != MUSTER));
            if page.next_page_token.is_empty() {
                return Ok(report);
            }
            request.page_token = page.next_page_token;
            page = review::fetch_page(server, &request).await?;
        }
    }

    fn policy(&self, default: DefaultRole, selector: String) -> AccessPolicy {
        let end = LogTime::from_micros(SystemClock.now().0) + self.wait + POLICY_GRACE;
        AccessPolicy {
            name: format!("closing-{}", hex::encode(entropy::bytes::<4>())),
            selector,
            principals: vec![ALL_CLUSTER_USERS.to_owned()],
            roles: vec![default.role.to_owned()],
            project: default.project.to_owned(),
            description: "muster cluster close takes this role over, to remove it".to_owned(),
            take_over: true,
            end: end.to_proto(),
            declared: false,
        }
    }

    /// Returns the clusters whose agents have not taken the roles over in time.
    async fn withdraw(
        &self,
        server: &Server,
        policies: &[AccessPolicy],
        invocation: &Invocation,
    ) -> Result<BTreeSet<String>, Failure> {
        let failed = |status| request_failure(server, "cannot change the policies at", &status);
        for policy in policies {
            let request = SetPolicyRequest { policy: Some(policy.clone()), ..<_>::default() };
            server.call(server.management().set_policy(request)).await.map_err(failed)?;
        }

        let poll = Poll { invocation, limit: self.wait, failure: "cannot get the policies from" };
        let list = async |server: &Server| {
            server.call(server.management().list_policies(ListPoliciesRequest::default())).await
        };
        let listed = poll.until(server, list, |it| pending(it, policies).is_empty()).await?;

        for policy in policies {
            let request = RemovePolicyRequest { name: policy.name.clone(), ..<_>::default() };
            server.call(server.management().remove_policy(request)).await.map_err(failed)?;
        }
        let late = pending(&listed, policies);
        if late.is_empty() {
            output::data("the agents have taken the roles over, and remove them within seconds\n")?;
        }
        Ok(late)
    }
}

fn open_by_policy(rows: &[AccessRow]) -> BTreeSet<String> {
    let is_default = |row: &AccessRow| {
        DEFAULT_ROLES.iter().any(|it| it.role == row.role && it.resource_text() == row.resource)
    };
    let granted =
        rows.iter().filter(|row| row.principal == ALL_CLUSTER_USERS && !row.policy.is_empty());
    let sentence =
        |row: &AccessRow| format!("the policy {} gives all users {}", row.policy, row.role);
    granted.filter(|row| is_default(row)).map(sentence).collect()
}

/// The clusters in which all users have the role, although no policy grants it.
fn clusters_with(rows: &[AccessRow], default: DefaultRole) -> Vec<String> {
    let resource = default.resource_text();
    let bound = || {
        let of_all = rows.iter().filter(|row| row.principal == ALL_CLUSTER_USERS);
        of_all.filter(|row| row.role == default.role && row.resource == resource)
    };
    let granted: BTreeSet<_> =
        bound().filter(|row| !row.policy.is_empty()).map(|it| &it.cluster).collect();
    let open: BTreeSet<_> = bound().map(|row| &row.cluster).collect();
    open.difference(&granted).map(|id| (*id).clone()).collect()
}

/// As few selectors as their size limit allows.
fn selectors(ids: &[String]) -> Vec<String> {
    let selector = ClusterChoice { ids: ids.to_vec(), labels: String::new() }.to_selector();
    match ids {
        [] => Vec::new(),
        [_, _, ..] if selector.len() > limits::SELECTOR_BYTES_MAX => {
            ids.chunks(ids.len().div_ceil(2)).flat_map(selectors).collect()
        }
        _ => vec![selector],
    }
}

fn pending(listed: &ListPoliciesResponse, own: &[AccessPolicy]) -> BTreeSet<String> {
    let is_own = |policy: &AccessPolicy| own.iter().any(|it| it.name == policy.name);
    let statuses = listed.policies.iter().filter(|it| it.policy.as_ref().is_some_and(is_own));
    let clusters = statuses.filter_map(|it| it.pending.as_ref()).flat_map(|it| &it.clusters);
    clusters.map(|cluster| format!("{}: its agent has not answered", cluster.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_fleet_needs_several_selectors() {
        let ids: Vec<String> = (0..300).map(|it| format!("production-cluster-{it:03}")).collect();
        let selectors = selectors(&ids);
        assert!(selectors.iter().all(|it| it.len() <= limits::SELECTOR_BYTES_MAX));
        let selected: Vec<String> =
            selectors.iter().flat_map(|it| ClusterChoice::of(it).ids).collect();
        assert_eq!(selected, ids);
    }
}
