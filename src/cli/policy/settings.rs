//! The flags that `policy create` and `policy update` share.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use muster_base::calendar::TimeInput;
use muster_proto::v1::{AccessPolicy, ListPoliciesRequest};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX, HOLDER_PREFIXES};
use muster_state::auth::user_name::UserName;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_text::go_duration;
use prost_types::Timestamp;

use crate::arguments::labels::{self, AttributeFlags};
use crate::arguments::times;
use crate::client::connect::{Invocation, Server};
use crate::cluster::fleet_failure;
use crate::cluster::ids::split_ids;
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("clusters").args(["cluster", "selector", "all", "region", "tier", "label"]).multiple(true)))]
#[command(group(ArgGroup::new("choice").args(["cluster", "selector", "all"])))]
#[command(group(ArgGroup::new("holders").args(["principal", "user", "group"]).multiple(true)))]
pub(super) struct Settings {
    /// The clusters with these IDs, such as `payroll-us,payroll-eu`.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    cluster: Vec<String>,
    /// The clusters with these labels, such as `team=data,tier=production`. Attributes that only an
    /// agent reports do not count.
    #[arg(short = 'l', long, value_parser = NonEmptyStringValueParser::new())]
    selector: Option<String>,
    #[command(flatten)]
    attributes: AttributeFlags,
    /// All clusters.
    #[arg(long, conflicts_with_all = ["region", "tier", "label"])]
    all: bool,
    /// `user:EMAIL`, `group:NAME`, `robot:NAME` or `allClusterUsers`. Can be repeated, or be a list
    /// with commas.
    #[arg(long)]
    principal: Vec<String>,
    /// Short for `--principal user:EMAIL`.
    #[arg(long, value_name = "EMAIL", value_delimiter = ',')]
    user: Vec<String>,
    /// Short for `--principal group:NAME`.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Roles of Pachyderm, such as `repoReader,projectViewer`.
    #[arg(long, value_delimiter = ',')]
    role: Vec<String>,
    /// Bind the roles on this project. Default: on the cluster.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    project: Option<String>,
    /// Also manage these roles where they were granted manually, so that they are revoked with the
    /// policy.
    #[arg(long)]
    take_over: bool,
    /// Expire the policy after this time, such as `4h`. Setting it again changes the expiry.
    #[arg(long = "for", value_name = "DURATION", conflicts_with = "until", value_parser = go_duration::parse)]
    duration: Option<Duration>,
    /// Expire the policy at this time: RFC 3339, a date or a time such as `2030-01-31T18:00` in
    /// UTC, or a time or day such as `18:00`, `friday` or `friday 18:00` in this machine's time
    /// zone.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// A note for other administrators.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Accept a cluster that is not registered, or a principal that is evidently a mistake, such as a known
    /// address in another case.
    #[arg(long)]
    pub(super) force: bool,
}

impl Settings {
    /// Returns `policy` with the settings that are given.
    pub(super) async fn apply_to(
        mut self,
        mut policy: AccessPolicy,
        server: &Server,
        invocation: &Invocation,
    ) -> Result<AccessPolicy, Failure> {
        policy.end = self.end(server, invocation).await?.or(policy.end);
        let principals = self.principals();
        if !principals.is_empty() {
            policy.principals = principals;
        }
        if !self.role.is_empty() {
            policy.roles = self.role;
        }
        split_ids(server, &mut self.cluster).await;
        let has_selector = self.selector.is_some();
        if self.all || has_selector || !self.cluster.is_empty() {
            let labels = self.selector.unwrap_or_default();
            policy.selector = ClusterChoice { ids: self.cluster, labels }.to_selector();
        }
        let ClusterChoice { ids, labels } = ClusterChoice::of(&policy.selector);
        let given = has_selector.then_some(labels.as_str());
        let conditions = self.attributes.conditions();
        if !conditions.is_empty()
            && let Some(labels) = labels::selector(&conditions, given, &labels)
        {
            policy.selector = ClusterChoice { ids, labels }.to_selector();
        }
        policy.description = self.description.unwrap_or(policy.description);
        policy.project = self.project.unwrap_or(policy.project);
        policy.take_over |= self.take_over;
        Ok(policy)
    }

    fn principals(&self) -> Vec<String> {
        let mut all: Vec<_> =
            self.principal.iter().flat_map(|list| split_principals(list)).collect();
        for address in self.user.iter().map(|name| UserName::without_prefix(name.trim())) {
            all.push(UserName::of_address(address).into_principal());
        }
        for group in self.group.iter().map(|name| name.trim().trim_start_matches(GROUP_PREFIX)) {
            all.push(format!("{GROUP_PREFIX}{group}"));
        }
        all
    }

    /// By the server's clock, because the policy ends by that.
    async fn end(
        &self,
        server: &Server,
        invocation: &Invocation,
    ) -> Result<Option<Timestamp>, Failure> {
        if self.duration.is_none() && self.until.is_none() {
            return Ok(None);
        }
        let request = ListPoliciesRequest { name: String::new(), definitions_only: true };
        let listed = server.call(server.management().list_policies(request)).await;
        let listed = listed.map_err(|it| fleet_failure(server, "cannot get policies from", &it))?;
        let now = listed.time.unwrap_or_default();

        let context = times::future(now, &invocation.environment);
        let seconds = match self.until {
            Some(until) => until.end(context).seconds,
            None => {
                now.seconds.saturating_add_unsigned(self.duration.unwrap_or_default().as_secs())
            }
        };
        if seconds <= now.seconds {
            return Err(Failure::new("the expiry time of the policy is in the past")
                .hint("give a later time, or delete the policy with muster policy delete")
                .exit(Exit::Usage));
        }

        if let Some(warning) = times::utc_date_warning("--until", self.until, context) {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        let end = Timestamp { seconds, nanos: 0 };
        output::write_stderr_line(&format!(
            "the policy {}",
            times::end_text(end, self.until, context.local_zone)
        ));
        Ok(Some(end))
    }
}

/// Splits only before a principal: the name of a group can contain commas, as in `cn=a,ou=b`.
fn split_principals(list: &str) -> Vec<String> {
    let mut principals: Vec<String> = Vec::new();
    for part in list.split(',') {
        let name = part.trim_start();
        let is_next =
            name == ALL_CLUSTER_USERS || HOLDER_PREFIXES.iter().any(|it| name.starts_with(it));
        match principals.last_mut() {
            Some(last) if !is_next => last.extend([",", part]),
            _ => principals.push(name.to_owned()),
        }
    }
    principals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_principals_but_stay_in_their_names() {
        let split = split_principals("user:a@x, group:cn=b,ou=c,allClusterUsers");
        assert_eq!(split, ["user:a@x", "group:cn=b,ou=c", "allClusterUsers"]);
    }
}
