//! `muster policy …`.

pub(crate) mod format;
mod settings;

use clap::{Args, Subcommand};
use muster_base::calendar::Zone;
use muster_proto::v1::{
    AccessPolicy, Effects, ListPoliciesRequest, ListPoliciesResponse, PolicyPlan, PolicyStatus,
    RemovePolicyRequest, SetPolicyRequest,
};
use muster_state::selector::Selector;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::cluster::Cluster;
use muster_views::users::principal_of;

use self::format::{
    describe, dropped_settings, list_json, list_table, plan_json, plan_text, set_text, status_json,
};
use self::settings::Settings;
use crate::arguments::confirm::ConfirmOptions;
use crate::arguments::list_edit::{CLUSTERS, ClusterEdit};
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::cluster::change::Mode;
use crate::cluster::scope::ScopeFlags;
use crate::cluster::side_effects::ExplicitChanges;
use crate::cluster::{effects, fleet_failure, no_match, sample};
use crate::output::Exit;
use crate::output::{self, Failure};

/// Grant roles in managed clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// List the policies, and how far their clusters have applied them.
    List(List),
    /// Print a policy with its clusters.
    Describe(Describe),
    /// Create a policy, after a plan with the affected clusters. It replaces a policy of the same name.
    Create(Box<Create>),
    /// Change the given settings of a policy, and keep the others. Given roles replace all of its roles,
    /// and given users or groups replace all of its users and groups.
    Update(Box<Update>),
    /// Delete a policy. Agents remove only the roles that they have added.
    Delete(Delete),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    options: ListOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// Its name.
    name: String,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(
    mut_arg("role", |flag| flag.required(true)),
    mut_group("clusters", |group| group.required(true)),
    mut_group("holders", |group| group.required(true))
)]
pub(crate) struct Create {
    /// Its name.
    name: String,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// Its name.
    name: String,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    clusters: ClusterEdit,
    /// Add a principal, and keep the others, which `--principal`, `--user` and `--group` would replace.
    /// An email address means a user. Can be repeated.
    #[arg(long, value_name = "PRINCIPAL")]
    add_principal: Vec<String>,
    /// Remove a principal, and keep the others. Can be repeated.
    #[arg(long, value_name = "PRINCIPAL")]
    remove_principal: Vec<String>,
    /// Remove the expiry.
    #[arg(long, conflicts_with_all = ["duration", "until"])]
    permanent: bool,
    /// Bind the roles on the cluster instead of a project.
    #[arg(long, conflicts_with = "project")]
    no_project: bool,
    /// Undo `--take-over`.
    #[arg(long, conflicts_with = "take_over")]
    no_take_over: bool,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Its name.
    name: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

pub(crate) async fn run(command: Policy, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Policy::List(command) => command.run(invocation).await,
        Policy::Describe(Describe { name, remote }) => {
            let response = list(&remote.connect(invocation).await?, name.clone()).await?;
            let status = response.policies.first().cloned().unwrap_or_default();
            remote
                .output
                .print(|| describe(&status, response.time.as_ref()), || status_json(&status))
        }
        Policy::Create(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("clusterAdmin"))
        }
        Policy::Update(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("clusterAdmin"))
        }
        Policy::Delete(Delete { name, options }) => {
            let server = options.remote.connect_for_plan(invocation).await?;
            change(&server, &name, None, &options).await
        }
    }
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.connect(invocation).await?;
        let scope = self.scope.resolve(&server).await?;
        let mut response = list(&server, String::new()).await?;
        if !scope.is_whole_fleet() {
            let clusters = scope.clusters(&server).await?;
            response.policies.retain(|status| selects_any(status, &clusters));
        }

        let policies = response.policies.iter().filter_map(|status| status.policy.as_ref());
        let names = policies.map(|policy| policy.name.clone()).collect();
        self.options.print(Listing::of_table(names, list_table(&response), list_json(&response)))
    }
}

fn selects_any(status: &PolicyStatus, clusters: &[Cluster]) -> bool {
    let Some(policy) = &status.policy else { return false };
    // A selector that this release cannot read may match, so its policy stays in the list.
    let selector = Selector::parse(&policy.selector).unwrap_or_default();
    let mut candidates = clusters.iter().filter(|cluster| !cluster.enterprise_server);
    candidates.any(|cluster| selector.matches(|key| cluster.assigned_label(key)))
}

impl Create {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let name = self.name.as_str();
        let empty = AccessPolicy { name: name.to_owned(), ..AccessPolicy::default() };
        let force = self.settings.force;
        let policy = self.settings.apply_to(empty, &server, invocation).await?;
        no_match::warn_of_selector(&server, &policy.selector).await;

        // The change itself reports a missing permission.
        let all = definitions(&server).await.unwrap_or_default();
        let stored =
            all.iter().filter_map(|status| status.policy.as_ref()).find(|it| it.name == name);
        require_registered(&server, stored, &policy, force).await?;
        if stored.is_some_and(|stored| stored.end.is_some()) && policy.end.is_none() {
            return Err(Failure::new(format!(
                "this would make the temporary policy {name} permanent"
            ))
            .hint("add --for or --until, or use muster policy update --permanent")
            .exit(Exit::Usage));
        }
        let dropped = stored.map_or_default(|stored| dropped_settings(stored, &policy));
        if !dropped.is_empty() {
            // The question follows with the plan.
            output::write_stderr_line(&format!(
                "warning: this replaces the policy {name}, which loses: {dropped}. To keep these, use muster \
                 policy update"
            ));
        }
        let request = SetPolicyRequest { policy: Some(policy), force, ..<_>::default() };
        change(&server, name, Some(&request), &self.options).await
    }
}

impl Update {
    async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let name = self.name.as_str();
        let all = definitions(&server).await?;
        let mut stored =
            all.iter().filter_map(|status| Some((status.policy.as_ref()?, &status.version)));
        let names = stored.clone().map(|(policy, _)| &policy.name);
        let Some((stored, version)) = stored.find(|(policy, _)| policy.name == name) else {
            let failure = Failure::new(format!("there is no policy {name:?}"));
            return Err(no_match::unknown_name(failure, "policy", name, names));
        };

        let force = self.settings.force;
        let mut policy = self.settings.apply_to(stored.clone(), &server, invocation).await?;
        let [old_ids, new_ids] = [stored, &policy].map(|it| ClusterChoice::of(&it.selector).ids);
        if let Some(warning) = CLUSTERS.replacement_warning(&old_ids, &new_ids) {
            // The question follows with the plan.
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        self.clusters.split_ids(&server).await;
        policy.selector = self.clusters.apply_to_selector(&policy.selector)?;

        policy.principals.extend(self.add_principal.iter().map(|name| principal_of(name)));
        for principal in self.remove_principal.iter().map(|name| principal_of(name)) {
            if !policy.principals.contains(&principal) {
                return Err(Failure::new(format!("the policy does not have {principal}"))
                    .cause(format!("it has {}", stored.principals.join(", "))));
            }
            policy.principals.retain(|kept| *kept != principal);
        }
        if self.permanent {
            policy.end = None;
        }
        explain_previous_end(
            stored,
            &policy,
            invocation.environment.time_zone().unwrap_or_default(),
        );
        if self.no_project {
            policy.project.clear();
        }
        if self.no_take_over {
            policy.take_over = false;
        }
        require_registered(&server, Some(stored), &policy, force).await?;
        no_match::warn_of_selector(&server, &policy.selector).await;
        let request = SetPolicyRequest {
            policy: Some(policy),
            if_version: version.clone(),
            force,
            ..<_>::default()
        };
        change(&server, name, Some(&request), &self.options).await
    }
}

/// A mistyped ID grants nothing, and in the place of the right one it withdraws the roles.
async fn require_registered(
    server: &Server,
    old: Option<&AccessPolicy>,
    new: &AccessPolicy,
    force: bool,
) -> Result<(), Failure> {
    let known = old.map_or_default(|old| ClusterChoice::of(&old.selector).ids);
    let mut added = ClusterChoice::of(&new.selector).ids;
    added.retain(|id| !force && !known.contains(id));
    match no_match::unknown_ids(server, &added).await.pop() {
        Some(problem) => {
            Err(Failure::new(problem).hint("if you enroll it later, add --force").exit(Exit::Usage))
        }
        None => Ok(()),
    }
}

/// The plan has the ends in UTC, in which people easily overlook that an extension is none.
fn explain_previous_end(old: &AccessPolicy, new: &AccessPolicy, zone: Zone) {
    let Some(old_end) = old.end else { return };
    let time = zone.describe(old_end.seconds);
    output::write_stderr_line(&match new.end {
        Some(end) if end == old_end => format!("the policy still ends on {time}"),
        Some(end) if end.seconds < old_end.seconds => {
            format!("warning: this shortens the policy, which was to end on {time}")
        }
        Some(_) | None => format!("the policy was to end on {time}"),
    });
}

/// All policies, without their clusters.
async fn definitions(server: &Server) -> Result<Vec<PolicyStatus>, Failure> {
    let request = ListPoliciesRequest { name: String::new(), definitions_only: true };
    let response = server.call(server.management().list_policies(request)).await;
    Ok(response
        .map_err(|status| fleet_failure(server, "cannot get policies from", &status))?
        .policies)
}

/// Sets a policy, or removes it if there is none.
async fn change(
    server: &Server,
    name: &str,
    policy: Option<&SetPolicyRequest>,
    options: &ConfirmOptions,
) -> Result<(), Failure> {
    let mut plan = send(server, name, policy, Mode::DryRun).await?;
    let effects = plan.effects.clone().unwrap_or_default();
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
        } else if let (Some(old), Some(new)) = (&plan.previous, &plan.current)
            && !dropped_settings(old, new).is_empty()
        {
            options.ask_person("This removes settings from the policy")?;
        }
        plan = send(server, name, policy, Mode::Execute).await?;
    }

    output::data(&match options.remote.output {
        Format::Json => output::json_text(plan_json(&plan, options.dry_run)),
        Format::Table if !is_applied => String::new(),
        Format::Table if policy.is_none() => format!("policy {name} is removed\n"),
        Format::Table => {
            // The policy is set, whether or not its clusters can be listed.
            let listed = list(server, name.to_owned()).await.unwrap_or_default();
            set_text(name, listed.policies.first())
        }
    })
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
    policy: Option<&SetPolicyRequest>,
    mode: Mode,
) -> Result<PolicyPlan, Failure> {
    let mut client = server.management();
    let dry_run = mode == Mode::DryRun;
    let response = if let Some(request) = policy {
        server.call(client.set_policy(SetPolicyRequest { dry_run, ..request.clone() })).await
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
