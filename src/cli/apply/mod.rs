//! `muster apply`, `diff` and `export`: the configuration of a server as files.
//!
//! ```text
//! files ──► yaml, csv ──► document ──► plan ──► request ──► server
//!                                       ▲
//!                       kinds: what the server has, and how each kind is compared
//! ```

mod csv;
mod document;
mod dry_run;
mod duration;
mod export;
mod files;
mod kinds;
mod narrowing;
mod plan;
mod problem;
mod report;
mod request;
mod restore;
mod secret;
mod yaml;
mod yaml_tree;

use std::path::PathBuf;

use clap::Args;
use muster_proto::v1::EffectKind;

use self::document::{Document, Section};
pub(crate) use self::export::{ExportArgs, export};
use self::files::Depth;
use self::plan::{Action, Plan};
use crate::arguments::confirm;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::cluster::side_effects::ExplicitChanges;
use crate::output::{self, Exit, Failure};

/// Update the server's configuration to match the given files.
///
/// All files are checked before anything changes, and the plan is printed first. After a failure
/// or an interruption, repeat the command. An entry for an unknown cluster is skipped, and the exit
/// code is then 7.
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
}

/// Print what `muster apply` would change.
///
/// The exit code is 0 without differences, 1 with differences, and 2 after an error.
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
    /// Also delete what the files do not list, in the sections that they have. Clusters, your own
    /// access, clients that logins need, and temporary entries from outside the files are never deleted.
    #[arg(long)]
    prune: bool,
    /// Accept new principals that are evidently mistakes, such as a known address in another case.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    remote: Remote,
}

impl Input {
    async fn plan(&self, invocation: &Invocation) -> Result<(Server, Document, Plan), Failure> {
        let depth = if self.recursive { Depth::Recursive } else { Depth::TopLevel };
        let document = files::read(&self.file, depth)?;
        if self.prune && !self.recursive {
            files::require_no_unread_files(&self.file)?;
        }

        let server = self.remote.connect_for_plan(invocation).await?;
        let plan = Box::pin(Plan::new(&server, &document, self.prune, self.force)).await?;
        Ok((server, document, plan))
    }

    fn print(&self, plan: &Plan) -> Result<(), Failure> {
        for warning in &plan.effects.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        self.remote.output.print(|| report::text(plan), || report::json(plan))
    }
}

pub(crate) async fn apply(command: ApplyArgs, invocation: &Invocation) -> Result<(), Failure> {
    let (server, document, mut plan) = command.input.plan(invocation).await?;
    command.input.print(&plan)?;
    if command.dry_run || plan.changes.is_empty() {
        return require_full_effect(&plan);
    }

    if !command.yes
        && let Some(question) = question(&document, &plan)
    {
        confirm::repeat_if_redirected(&report::text(&plan));
        let current =
            Box::pin(Plan::new(&server, &document, command.input.prune, command.input.force));
        plan = confirm::require_yes_to(question, current, |current| plan.is_same(current)).await?;
    }

    Box::pin(request::send_all(&server, &plan)).await?;
    require_full_effect(&plan)?;
    match command.input.remote.output {
        Format::Table => output::data("All changes are applied.\n"),
        Format::Json => Ok(()),
    }
}

/// An unknown cluster delays no other change, such as a revocation, but a pipeline must notice it.
fn require_full_effect(plan: &Plan) -> Result<(), Failure> {
    if plan.shortfalls.is_empty() {
        return Ok(());
    }
    let failure = Failure::new("some entries have no effect; the others are not affected")
        .exit(Exit::Degraded);
    let failure = plan.shortfalls.iter().fold(failure, Failure::cause);
    Err(failure.hint("correct the files, or enroll a missing cluster, and repeat the command"))
}

fn question(document: &Document, plan: &Plan) -> Option<&'static str> {
    if plan.changes.iter().any(|change| change.action == Action::Delete || change.prunes) {
        return Some("--prune deletes what the files do not list, as shown");
    }

    let mut attributes = plan.changes.iter().filter_map(request::attributes);
    let mutes = attributes.any(|request| request.muted == Some(true));
    let mut effects = plan.effects.effects.iter();
    let starts_maintenance = effects.any(|effect| effect.kind() == EffectKind::MaintenanceBegins);
    let explicit_changes = ExplicitChanges {
        policies: names(document.policies.as_ref()),
        receivers: names(document.receivers.as_ref()),
        maintenance: names(document.maintenance.as_ref()),
        silences: mutes || starts_maintenance,
    };
    explicit_changes.needs_answer(&plan.effects).then_some("This will make the changes shown")
}

fn names<K>(section: Option<&Section<K>>) -> Vec<String> {
    section.iter().flat_map(|section| section.0.keys()).cloned().collect()
}

pub(crate) async fn diff(command: DiffArgs, invocation: &Invocation) -> Result<(), Failure> {
    // As in diff(1) and kubectl, the exit code 1 is no error.
    let error = |failure: Failure| failure.exit(Exit::Usage);
    let (_, _, plan) = command.input.plan(invocation).await.map_err(error)?;
    command.input.print(&plan).map_err(error)?;
    if plan.changes.is_empty() && plan.shortfalls.is_empty() {
        Ok(())
    } else {
        Err(Failure::pachctl("the server differs from the files"))
    }
}
