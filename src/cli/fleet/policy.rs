//! `muster policy …`.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use muster_base::calendar::TimeInput;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    AccessPolicy, ConfirmPoliciesRequest, Effects, ListPoliciesRequest, ListPoliciesResponse,
    PolicyPlan, RemovePolicyRequest, SetPolicyRequest,
};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX, ROBOT_PREFIX, USER_PREFIX};
use muster_text::go_duration;
use prost_types::Timestamp;
use serde_json::json;
use tonic::Code;

use super::change::Mode;
use super::no_match;
use super::policy_format::{
    confirmation_plan, describe, list_json, list_table, plan_json, plan_text, set_text, status_json,
};
use super::side_effects::ExplicitChanges;
use super::{effects, fleet_failure, sample};
use crate::arguments::confirm::ConfirmOptions;
use crate::arguments::times;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::output::{self, Exit, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Create or replace a policy, after a plan with the affected clusters.
    Set(Box<Set>),
    /// Change the given settings of a policy, and keep the others. Given roles replace all of its roles,
    /// and given users or groups replace all of its users and groups.
    #[command(
        mut_arg("role", |flag| flag.required(false)),
        mut_group("clusters", |group| group.required(false)),
        mut_group("holders", |group| group.required(false))
    )]
    Update(Box<Set>),
    /// Remove a policy. Agents remove only the roles that they have added.
    Remove {
        /// Name of the policy.
        name: String,
        #[command(flatten)]
        options: ConfirmOptions,
    },
    /// List the policies, and how far their clusters have applied them.
    List(Remote),
    /// Print a policy with its clusters.
    Describe {
        /// Name of the policy.
        name: String,
        #[command(flatten)]
        remote: Remote,
    },
    /// After a restore, make agents replace their newer policies with the restored ones.
    Confirm(ConfirmOptions),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("clusters").args(["selector", "all"]).required(true)))]
#[command(group(ArgGroup::new("holders").args(["principal", "user", "group"]).required(true).multiple(true)))]
pub(crate) struct Set {
    /// Name of the policy.
    name: String,
    /// The clusters with these labels, such as `team=data,tier=production`. Attributes that only an
    /// agent reports do not count.
    #[arg(short = 'l', long, value_parser = NonEmptyStringValueParser::new())]
    selector: Option<String>,
    /// All clusters.
    #[arg(long)]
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
    #[arg(long, required = true, value_delimiter = ',')]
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
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

impl Policy {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Policy::Set(set) => {
                let server = set.options.remote.connect_for_plan(invocation).await?;
                set.apply_to(AccessPolicy::default(), &server, invocation).await
            }
            Policy::Update(set) => {
                let server = set.options.remote.connect_for_plan(invocation).await?;
                let stored =
                    list(&server, set.name.clone()).await?.policies.pop().and_then(|it| it.policy);
                let stored = stored.ok_or_else(|| Failure::new("there is no such policy"))?;
                set.apply_to(stored, &server, invocation).await
            }
            Policy::Remove { name, options } => {
                let server = options.remote.connect_for_plan(invocation).await?;
                change(&server, &name, None, &options).await
            }
            Policy::List(remote) => {
                let response = list(&remote.connect(invocation).await?, String::new()).await?;
                remote.output.print(|| list_table(&response), || list_json(&response))
            }
            Policy::Describe { name, remote } => {
                let response = list(&remote.connect(invocation).await?, name).await?;
                let status = response.policies.first().cloned().unwrap_or_default();
                remote
                    .output
                    .print(|| describe(&status, response.time.as_ref()), || status_json(&status))
            }
            Policy::Confirm(options) => confirm(&options, invocation).await,
        }
    }
}

impl Set {
    /// Stores `policy` with the settings that are given.
    async fn apply_to(
        self,
        mut policy: AccessPolicy,
        server: &Server,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        policy.end = self.end(server, invocation).await?.or(policy.end);
        let principals = self.principals();
        if !principals.is_empty() {
            policy.principals = principals;
        }
        if !self.role.is_empty() {
            policy.roles = self.role;
        }
        if self.all || self.selector.is_some() {
            policy.selector = self.selector.unwrap_or_default();
        }
        if !self.description.is_empty() {
            policy.description = self.description;
        }
        policy.name = self.name;
        policy.project = self.project.unwrap_or(policy.project);
        policy.take_over |= self.take_over;

        no_match::warn_of_selector(server, &policy.selector).await;
        change(server, &policy.name, Some(&policy), &self.options).await
    }

    fn principals(&self) -> Vec<String> {
        let mut all: Vec<_> =
            self.principal.iter().flat_map(|list| split_principals(list)).collect();
        for (prefix, names) in [(USER_PREFIX, &self.user), (GROUP_PREFIX, &self.group)] {
            all.extend(
                names
                    .iter()
                    .map(|name| format!("{prefix}{}", name.trim().trim_start_matches(prefix))),
            );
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
        let is_next = name == ALL_CLUSTER_USERS
            || [USER_PREFIX, GROUP_PREFIX, ROBOT_PREFIX].iter().any(|it| name.starts_with(it));
        match principals.last_mut() {
            Some(last) if !is_next => last.extend([",", part]),
            _ => principals.push(name.to_owned()),
        }
    }
    principals
}

/// Sets a policy, or removes it if there is none.
async fn change(
    server: &Server,
    name: &str,
    policy: Option<&AccessPolicy>,
    options: &ConfirmOptions,
) -> Result<(), Failure> {
    let mut plan = send(server, name, policy, Mode::DryRun).await?;
    if policy.is_some_and(|policy| loses_end(policy, &plan)) {
        return Err(Failure::new(NO_ENDS));
    }
    let effects = effects::of_dry_run(plan.effects.clone());
    let shown = plan_text(name, &plan);
    options.show_plan(&shown)?;

    let is_applied = plan.changed && !options.dry_run;
    if is_applied {
        if let Some(question) = question(name, &plan, &effects) {
            let is_same = |current: &PolicyPlan| {
                plan == PolicyPlan { effects: plan.effects.clone(), ..current.clone() }
                    && effects::are_same(&effects, &current.effects.clone().unwrap_or_default())
            };
            let current = Box::pin(send(server, name, policy, Mode::DryRun));
            options.confirm(&question, &shown, current, is_same).await?;
        }
        plan = send(server, name, policy, Mode::Execute).await?;
    }

    output::data(&match options.remote.output {
        Format::Json => format!("{:#}\n", plan_json(&plan, options.dry_run)),
        Format::Table if !is_applied => String::new(),
        Format::Table if policy.is_none() => format!("policy {name} is removed\n"),
        Format::Table => {
            // The policy is set, whether or not its clusters can be listed.
            let listed = list(server, name.to_owned()).await.unwrap_or_default();
            set_text(name, listed.policies.first())
        }
    })
}

pub(crate) const NO_ENDS: &str =
    "the server is older than 0.6.0, and does not support temporary policies";

/// An older server ignores the end.
pub(crate) fn loses_end(policy: &AccessPolicy, plan: &PolicyPlan) -> bool {
    policy.end.is_some() && plan.current.as_ref().is_some_and(|stored| stored.end.is_none())
}

/// None if the change affects no cluster, and has no side effect that needs an answer.
fn question(name: &str, plan: &PolicyPlan, effects: &Effects) -> Option<String> {
    let samples = [&plan.added, &plan.removed, &plan.updated];
    let affected: u64 = samples.into_iter().map(|clusters| sample::total(clusters.as_ref())).sum();
    let explicit_changes =
        ExplicitChanges { policies: vec![name.to_owned()], ..ExplicitChanges::default() };
    if affected == 0 && !explicit_changes.needs_answer(effects) {
        return None;
    }

    let largest = effects.effects.iter().map(|effect| effect.clusters).max();
    let affected = affected.max(largest.unwrap_or_default());
    Some(format!("This changes who has access to {affected} cluster(s)"))
}

async fn send(
    server: &Server,
    name: &str,
    policy: Option<&AccessPolicy>,
    mode: Mode,
) -> Result<PolicyPlan, Failure> {
    let mut client = server.management();
    let dry_run = mode == Mode::DryRun;
    let response = if policy.is_some() {
        let request = SetPolicyRequest {
            policy: policy.cloned(),
            dry_run,
            keep_newer: false,
            if_version: String::new(),
        };
        server.call(client.set_policy(request)).await
    } else {
        let request = RemovePolicyRequest { name: name.to_owned(), dry_run, keep_newer: false };
        server.call(client.remove_policy(request)).await
    };
    response.map_err(|status| fleet_failure(server, "cannot change the policy at", &status))
}

async fn list(server: &Server, name: String) -> Result<ListPoliciesResponse, Failure> {
    let request = ListPoliciesRequest { name, definitions_only: false };
    let response = server.call(server.management().list_policies(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot get policies from", &status))
}

async fn plan_confirmation(server: &Server) -> Result<(ListPoliciesResponse, Effects), Failure> {
    let listed = list(server, String::new()).await?;
    match effects::plan(server, Step::ConfirmPolicies(ConfirmPoliciesRequest {})).await {
        Ok(plan) => Ok((listed, plan.effects.unwrap_or_default())),
        // A viewer may see the list with `--dry-run`.
        Err(status) if status.code() == Code::PermissionDenied => {
            output::write_stderr_line(
                "warning: you lack permission to confirm the policies, so no effects are shown",
            );
            Ok((listed, Effects::default()))
        }
        Err(status) => Err(fleet_failure(server, "cannot confirm the policies of", &status)),
    }
}

async fn confirm(options: &ConfirmOptions, invocation: &Invocation) -> Result<(), Failure> {
    let server = options.remote.connect_for_plan(invocation).await?;
    let (response, effects) = plan_confirmation(&server).await?;
    let shown = confirmation_plan(&response) + &effects::text(&effects);
    options.show_plan(&shown)?;

    if !options.dry_run {
        let definitions = |listed: &ListPoliciesResponse| -> Vec<_> {
            listed.policies.iter().map(|status| status.policy.clone()).collect()
        };
        let question =
            "These policies will replace the newer policies that agents kept after the restore";
        let is_same = |(listed, current): &(_, _)| {
            definitions(listed) == definitions(&response) && effects::are_same(&effects, current)
        };
        options.confirm(question, &shown, Box::pin(plan_confirmation(&server)), is_same).await?;

        let mut client = server.management();
        let confirmed = server.call(client.confirm_policies(ConfirmPoliciesRequest {})).await;
        confirmed
            .map_err(|status| fleet_failure(&server, "cannot confirm the policies of", &status))?;
    }

    let clusters = sample::json(response.newer_state.as_ref());
    output::data(&match options.remote.output {
        Format::Json => {
            let dry_run = options.dry_run;
            let effects = effects::json(&effects);
            let value = json!({ "newer_state": clusters, "dry_run": dry_run, "effects": effects });
            format!("{value:#}\n")
        }
        Format::Table if options.dry_run => String::new(),
        Format::Table => "the policies are confirmed\n".to_owned(),
    })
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
