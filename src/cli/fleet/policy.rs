//! `muster fleet policy …`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    AccessPolicy, ConfirmPoliciesRequest, Effects, ListPoliciesRequest, ListPoliciesResponse,
    PolicyPlan, RemovePolicyRequest, SetPolicyRequest,
};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX, ROBOT_PREFIX, USER_PREFIX};
use serde_json::json;
use tonic::Code;

use super::change::Mode;
use super::policy_format::{
    confirmation_plan, describe, list_json, list_table, plan_json, plan_text, set_text, status_json,
};
use super::side_effects::SpelledOut;
use super::{effects, fleet_failure, sample};
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::output::{self, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Create or replace a policy, after a plan with the affected clusters.
    Set(Box<Set>),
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
    /// After a restore, make agents give up their newer policies for the restored ones.
    Confirm(ConfirmOptions),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("clusters").args(["selector", "all"]).required(true)))]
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
    #[arg(long, required = true)]
    principal: Vec<String>,
    /// Roles of Pachyderm, such as `repoReader,projectViewer`.
    #[arg(long, required = true, value_delimiter = ',')]
    role: Vec<String>,
    /// Bind the roles on this project. Default: on the cluster.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    project: Option<String>,
    /// Also manage these roles where they were given by hand, so that they end with the policy.
    #[arg(long)]
    take_over: bool,
    /// A note for other administrators.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

impl Policy {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Policy::Set(set) => set.run(invocation).await,
            Policy::Remove { name, options } => change(&name, None, &options, invocation).await,
            Policy::List(remote) => {
                let response = list(&remote.connect(invocation).await?, String::new()).await?;
                output::data(&match remote.output {
                    Format::Table => list_table(&response),
                    Format::Json => format!("{:#}\n", list_json(&response)),
                })
            }
            Policy::Describe { name, remote } => {
                let response = list(&remote.connect(invocation).await?, name).await?;
                let status = response.policies.first().cloned().unwrap_or_default();
                output::data(&match remote.output {
                    Format::Table => describe(&status, response.time.as_ref()),
                    Format::Json => format!("{:#}\n", status_json(&status)),
                })
            }
            Policy::Confirm(options) => confirm(&options, invocation).await,
        }
    }
}

impl Set {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let policy = AccessPolicy {
            name: self.name,
            selector: self.selector.unwrap_or_default(),
            principals: self.principal.iter().flat_map(|list| split_principals(list)).collect(),
            roles: self.role,
            project: self.project.unwrap_or_default(),
            description: self.description,
            take_over: self.take_over,
        };
        change(&policy.name, Some(&policy), &self.options, invocation).await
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
    name: &str,
    policy: Option<&AccessPolicy>,
    options: &ConfirmOptions,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let server = options.remote.connect_for_plan(invocation).await?;
    let mut plan = send(&server, name, policy, Mode::DryRun).await?;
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
            let current = Box::pin(send(&server, name, policy, Mode::DryRun));
            options.confirm(&question, &shown, current, is_same).await?;
        }
        plan = send(&server, name, policy, Mode::Execute).await?;
    }

    output::data(&match options.remote.output {
        Format::Json => format!("{:#}\n", plan_json(&plan, options.dry_run)),
        Format::Table if !is_applied => String::new(),
        Format::Table if policy.is_none() => format!("policy {name} is removed\n"),
        Format::Table => {
            // The policy is set, whether or not its clusters can be listed.
            let listed = list(&server, name.to_owned()).await.unwrap_or_default();
            set_text(name, listed.policies.first())
        }
    })
}

/// None if the change affects no cluster, and has no side effect that needs an answer.
fn question(name: &str, plan: &PolicyPlan, effects: &Effects) -> Option<String> {
    let samples = [&plan.added, &plan.removed, &plan.updated];
    let affected: u64 = samples.into_iter().map(|clusters| sample::total(clusters.as_ref())).sum();
    let spelled_out = SpelledOut { policies: vec![name.to_owned()], ..SpelledOut::default() };
    if affected == 0 && !spelled_out.needs_answer(effects) {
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
        let request = SetPolicyRequest { policy: policy.cloned(), dry_run, keep_newer: false };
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
                "warning: you may not confirm the policies, so no effects are shown",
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
        let question = "These policies replace the newer ones of all agents";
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
