//! `muster apply`, `diff` and `export`: the configuration of a server as files. The command line reads the
//! files and their secrets into a document, and prints the plan that the server makes of it.

mod csv;
pub(crate) mod declared;
mod document;
mod export;
mod files;
mod problem;
mod report;
mod secret;
mod yaml;

use std::path::PathBuf;

use clap::Args;
use muster_base::calendar::{TimeInput, Zone};
use muster_proto::v1::{
    ApplyConfigurationRequest, ChangeAction, Configuration, ConfigurationPlan, EffectKind,
    PlanConfigurationRequest,
};
use muster_views::configuration::{Kind as _, Policy};
use tonic::Code;

use self::document::{Document, Section};
pub(crate) use self::export::{ExportArgs, export};
use self::files::Depth;
use crate::arguments::confirm;
use crate::arguments::times::end_text;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};
use crate::cluster::side_effects::ExplicitChanges;
use crate::environment::Environment;
use crate::output::{self, Exit, Failure};

/// Update the server's configuration to match the given files.
///
/// The server makes all changes or none, and only if its plan is still the printed one. An entry
/// for an unknown cluster is skipped, and the exit code is then 7.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    input: Input,
    /// Print the plan, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Without a terminal, only deletions need it.
    #[arg(short, long)]
    yes: bool,
    /// Make only the plan with this ID, as `muster diff` has printed it. With another plan, change nothing.
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
}

/// Print what `muster apply` would change.
///
/// The exit code is 0 without differences, 1 with differences, and 2 after an error. The role
/// accessViewer suffices for a preview, which needs no secrets and does not compare them.
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    input: Input,
}

#[derive(Debug, Args)]
struct Input {
    /// File in YAML, JSON or CSV, or a directory with such files; `-` is standard input. Can be
    /// repeated.
    #[arg(short, long, visible_alias = "filename", value_name = "PATH", required = true, num_args = 1..)]
    file: Vec<PathBuf>,
    /// Also read the subdirectories.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Also delete what the files do not list, in the sections that they have. Clusters, clients
    /// that logins need, and temporary entries from outside the files are never deleted.
    #[arg(long)]
    prune: bool,
    /// Accept new principals that are evidently mistakes, such as a known address in another case,
    /// a plan that locks out you or the last administrator, a connector that fails its check although the stored one
    /// works, and the replacement of a colleague's silence.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    remote: Remote,
}

/// The server's plan for the files.
struct Planned {
    server: Server,
    document: Document,
    configuration: Configuration,
    plan: ConfigurationPlan,
}

impl Input {
    /// Prints the plan, and fails if the server would refuse it.
    async fn plan(&self, invocation: &Invocation, preview: bool) -> Result<Planned, Failure> {
        let depth = if self.recursive { Depth::Recursive } else { Depth::TopLevel };
        let document = files::read(&self.file, depth)?;
        if self.prune && !self.recursive {
            files::require_no_unread_files(&self.file)?;
        }
        let configuration =
            Configuration { prune: self.prune, force: self.force, ..document.to_message() };

        let server = self.remote.connect_for_plan(invocation).await?;
        let request =
            PlanConfigurationRequest { configuration: Some(configuration.clone()), preview };
        let plan = Box::pin(server.call(server.management().plan_configuration(request))).await;
        let mut plan =
            plan.map_err(|it| request_failure(&server, "cannot check the changes at", &it))?;
        document.locate(&plan.problems).into_result()?;
        add_local_ends(&document, &mut plan);

        for warning in plan.effects.iter().flat_map(|effects| &effects.warnings) {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        self.remote.output.print(|| report::text(&plan), || report::json(&plan))?;
        if !plan.refusals.is_empty() {
            let failure =
                Failure::new("this plan is refused, nothing was changed").exit(Exit::Usage);
            return Err(plan.refusals.iter().fold(failure, Failure::cause));
        }
        Ok(Planned { server, document, configuration, plan })
    }
}

/// Says when a policy ends in the time zone of this machine.
fn add_local_ends(document: &Document, plan: &mut ConfigurationPlan) {
    let zone = Environment::from_process().time_zone().unwrap_or_default();
    for change in plan.changes.iter_mut().filter(|change| change.kind == Policy::NOUN) {
        if change.fields.iter().any(|it| it.field == "until")
            && let Some((policy, _)) =
                document.policies.as_ref().and_then(|it| it.0.get(&change.name))
            && let Ok(end) = TimeInput::parse_fixed(&policy.until, Zone::default())
        {
            change.notes.push(format!("it {}", end_text(end, policy.until.parse().ok(), zone)));
        }
    }
}

pub(crate) async fn apply(command: ApplyArgs, invocation: &Invocation) -> Result<(), Failure> {
    let Planned { server, document, configuration, plan } =
        Box::pin(command.input.plan(invocation, command.dry_run)).await?;
    if command.plan.as_ref().is_some_and(|id| !id.trim().eq_ignore_ascii_case(&plan.id)) {
        return Err(Failure::new(
            "nothing was changed, because this is not the plan that was reviewed",
        )
        .hint(format!("review this plan, and repeat the command with --plan {}", plan.id)));
    }
    if command.dry_run || (plan.changes.is_empty() && !plan.declares_entries) {
        return require_full_effect(&plan);
    }

    if !command.yes
        && command.plan.is_none()
        && let Some(question) = question(&document, &plan, configuration.force)
    {
        confirm::repeat_if_redirected(&report::text(&plan));
        confirm::require_yes(question, "--yes")?;
    }

    let request = ApplyConfigurationRequest {
        configuration: Some(configuration),
        digest: plan.digest.clone(),
    };
    let applied = Box::pin(server.call(server.management().apply_configuration(request))).await;
    applied.map_err(|status| {
        if status.code() == Code::Aborted {
            return Failure::new(
                "nothing was changed, because the plan is no longer the one shown",
            )
            .hint("repeat the command to see the new plan");
        }
        request_failure(&server, "cannot apply the changes at", &status)
    })?;
    require_full_effect(&plan)?;
    match command.input.remote.output {
        Format::Table if !plan.changes.is_empty() => output::data("All changes are applied.\n"),
        Format::Table | Format::Json => Ok(()),
    }
}

/// An unknown cluster delays no other change, such as a revocation, but a pipeline must notice it.
fn require_full_effect(plan: &ConfigurationPlan) -> Result<(), Failure> {
    if plan.shortfalls.is_empty() {
        return Ok(());
    }
    let failure = Failure::new("some entries have no effect; the others are not affected")
        .exit(Exit::Degraded);
    let failure = plan.shortfalls.iter().fold(failure, Failure::cause);
    Err(failure.hint("correct the files, or enroll a missing cluster, and repeat the command"))
}

fn question(
    document: &Document,
    plan: &ConfigurationPlan,
    is_forced: bool,
) -> Option<&'static str> {
    if plan.changes.iter().any(|change| change.action() == ChangeAction::Delete || change.prunes) {
        return Some("--prune deletes what the files do not list, as shown");
    }

    let effects = plan.effects.as_ref()?;
    if !is_forced && effects.effects.iter().any(|effect| effect.needs_consent) {
        return Some("This locks people out, as shown");
    }
    let mut fields = plan.changes.iter().flat_map(|change| &change.fields);
    let mutes =
        fields.any(|it| ["muted", "mute_reason"].contains(&it.field.as_str()) && it.to != "null");
    let starts_maintenance =
        effects.effects.iter().any(|it| it.kind() == EffectKind::MaintenanceBegins);
    let explicit_changes = ExplicitChanges {
        policies: names(document.policies.as_ref()),
        receivers: names(document.receivers.as_ref()),
        maintenance: names(document.maintenance.as_ref()),
        silences: mutes || starts_maintenance,
    };
    explicit_changes.needs_answer(effects).then_some("This will make the changes shown")
}

fn names<K>(section: Option<&Section<K>>) -> Vec<String> {
    section.iter().flat_map(|section| section.0.keys()).cloned().collect()
}

pub(crate) async fn diff(command: DiffArgs, invocation: &Invocation) -> Result<(), Failure> {
    // As in diff(1) and kubectl, the exit code 1 is no error.
    let error = |failure: Failure| failure.exit(Exit::Usage);
    let plan = Box::pin(command.input.plan(invocation, true)).await.map_err(error)?.plan;
    if plan.changes.is_empty() && plan.shortfalls.is_empty() {
        Ok(())
    } else {
        for shortfall in &plan.shortfalls {
            output::write_stderr_line(&format!("warning: {shortfall}"));
        }
        Err(Failure::pachctl("the server differs from the files"))
    }
}
