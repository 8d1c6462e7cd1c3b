//! `muster directory …`: the directories whose leavers Muster removes.

pub(crate) mod format;

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use muster_proto::v1::{DecideRemovalsRequest, ListDirectoriesRequest, ListDirectoriesResponse};
use muster_views::directory::{keep_only_reason, total, uses_scim};
use muster_views::shell::quote;
use serde::Serialize;

use crate::arguments::confirm::ConfirmOptions;
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::cluster::fleet_failure;
use crate::directory::format::{DirectoryJson, RemovalsJson};
use crate::output::{self, Failure};

/// Show users removed by LDAP or SCIM, and review mass removals.
#[derive(Debug, Subcommand)]
pub(crate) enum Directory {
    /// List the connectors that follow a directory.
    List(ListOptions),
    /// Print when the directory was last checked, whose access was revoked, and any access that users
    /// would keep after their removal from the directory.
    Describe(Describe),
    /// Approve a mass removal in the directory, so that the removed users lose their access. Later mass
    /// removals still need approval.
    Approve(Decide),
    /// Discard the removals of users that are waiting for approval, if SCIM sent them by mistake.
    Discard(Decide),
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// ID of the connector.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    connector: String,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Decide {
    /// ID of the connector.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    connector: String,
    /// Fail if the pending removals have changed since `describe` printed this version.
    #[arg(long, value_name = "VERSION")]
    held: Option<String>,
    /// Only the removals with this reason, such as `not-found` or `group:staff`. The others remain
    /// pending.
    #[arg(long, value_name = "REASON", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Decision {
    Approve,
    Discard,
}

pub(crate) async fn run(command: Directory, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Directory::List(remote) => list(&remote, invocation).await,
        Directory::Describe(command) => command.run(invocation).await,
        Directory::Approve(command) => Box::pin(command.run(Decision::Approve, invocation)).await,
        Directory::Discard(command) => Box::pin(command.run(Decision::Discard, invocation)).await,
    }
}

async fn fetch(server: &Server, connector: &str) -> Result<ListDirectoriesResponse, Failure> {
    let request = ListDirectoriesRequest { connector: connector.to_owned() };
    let found = server.call(server.management().list_directories(request)).await;
    found.map_err(|status| fleet_failure(server, "cannot read the directories of", &status))
}

#[derive(Serialize)]
struct DirectoriesJson<'a> {
    directories: Vec<DirectoryJson<'a>>,
}

async fn list(remote: &ListOptions, invocation: &Invocation) -> Result<(), Failure> {
    let found = fetch(&remote.connect(invocation).await?, "").await?;
    let ids = found.directories.iter().map(|directory| directory.connector.clone()).collect();
    let directories = found.directories.iter().map(format::directory_json).collect();
    remote.print(Listing::of_table(ids, format::list(&found), DirectoriesJson { directories }))
}

impl Describe {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut found = fetch(&self.remote.connect(invocation).await?, &self.connector).await?;
        let directory = found.directories.pop().unwrap_or_default();
        self.remote.output.print(
            || format::description(&directory, found.time.as_ref()),
            || format::directory_json(&directory),
        )
    }
}

#[derive(Serialize)]
struct DecisionJson<'a> {
    dry_run: bool,
    #[serde(flatten)]
    outcome: BTreeMap<&'static str, RemovalsJson<'a>>,
}

impl Decide {
    async fn run(self, decision: Decision, invocation: &Invocation) -> Result<(), Failure> {
        let options = &self.options;
        let server = options.remote.connect_for_plan(invocation).await?;
        let mut found = fetch(&server, &self.connector).await?;
        let mut directory = found.directories.pop().unwrap_or_default();
        let mut seen_version = self.held.clone();
        if let Some(reason) = &self.reason {
            // `describe` prints the version of all reasons, which covers each of them.
            seen_version.take_if(|version| *version == directory.held_version);
            if !keep_only_reason(&mut directory, reason) {
                let describe = format!("muster directory describe {}", quote(&self.connector));
                return Err(Failure::new("no removal with this reason is waiting for approval")
                    .hint(describe));
            }
        }

        let count = total(directory.held.as_ref());
        if count == 0 {
            return Err(Failure::new("this connector has no removals waiting for approval"));
        }
        if decision == Decision::Discard && !uses_scim(&directory) {
            return Err(Failure::new(
                "the next check through LDAP would find these removals again",
            )
            .hint("repair the directory or the connector, which clears the pending removals"));
        }

        let shown = format::removals_table(directory.held.as_ref(), found.time.as_ref());
        options.show_plan(&shown)?;
        let (question, outcome) = match decision {
            Decision::Approve => {
                (format!("This will revoke the listed access of {count} user(s)"), "approved")
            }
            Decision::Discard => {
                (format!("These {count} user(s) will keep the listed access"), "discarded")
            }
        };
        if !options.dry_run {
            // The server itself refuses the decision if the removals have changed meanwhile.
            options.confirm(&question, &shown, async { Ok(()) }, |()| true).await?;
            let request = DecideRemovalsRequest {
                connector: self.connector.clone(),
                version: seen_version.unwrap_or(directory.held_version),
                reason: self.reason.clone().unwrap_or_default(),
                approve: decision == Decision::Approve,
            };
            let done = server.call(server.management().decide_removals(request)).await;
            done.map_err(|status| fleet_failure(&server, "cannot decide at", &status))?;
        }

        output::data(&match options.remote.output {
            Format::Table if options.dry_run => String::new(),
            Format::Table => format!("{outcome} {count} removal(s)\n"),
            Format::Json => {
                let removals = format::removals_json(directory.held.as_ref());
                output::json_text(DecisionJson {
                    dry_run: options.dry_run,
                    outcome: [(outcome, removals)].into(),
                })
            }
        })
    }
}
