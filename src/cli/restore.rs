//! `muster restore …`: status and confirmation of a restored group.

use clap::{Args, Subcommand};
use muster_proto::v1::{
    ConfirmRestoreRequest, RestoreOrigin, RestoreStatus, RestoreStatusRequest, StrayCluster,
};
use serde::Serialize;

use super::output::{self, Failure};
use crate::arguments::confirm;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};
use crate::format::go_format;
use crate::format::table::{properties, table};

/// Check and confirm a restored group.
#[derive(Debug, Subcommand)]
pub(crate) enum Restore {
    /// Print whether the restore has to be confirmed, and which unknown clusters sent heartbeats.
    ///
    /// A cluster is unknown if the restored state does not contain it.
    Status(Remote),
    /// Confirm that the restored state is complete. From then on heartbeats of unknown clusters are
    /// rejected, which deactivates their enterprise features.
    Confirm(Confirm),
}

#[derive(Debug, Args)]
pub(crate) struct Confirm {
    /// Confirm even if unknown clusters send heartbeats.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Restore, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Restore::Status(remote) => {
            let server = remote.connect(invocation).await?;
            let status = fetch_status(&server).await?;
            remote.output.print(|| format_status(&status), || status_json(&status))
        }
        Restore::Confirm(command) => command.run(invocation).await,
    }
}

async fn fetch_status(server: &Server) -> Result<RestoreStatus, Failure> {
    let response = server.call(server.restore().status(RestoreStatusRequest {})).await;
    response.map_err(|status| {
        request_failure(server, "cannot get the status of the restore of", &status)
    })
}

#[derive(Serialize)]
struct ConfirmationJson {
    quarantined: bool,
    was: bool,
}

impl Confirm {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let mut before = fetch_status(&server).await?;
        if !before.strays.is_empty() && !self.yes {
            before = confirm_unknown_clusters(&server, &before).await?;
        }

        let response = server.call(server.restore().confirm(ConfirmRestoreRequest {})).await;
        response
            .map_err(|status| request_failure(&server, "cannot confirm the restore of", &status))?;

        let was_quarantined = before.quarantined;
        output::data(&match self.remote.output {
            Format::Table if was_quarantined => {
                "confirmed: unknown clusters are rejected\n".to_owned()
            }
            Format::Table => "nothing to confirm\n".to_owned(),
            Format::Json => {
                output::json_text(ConfirmationJson { quarantined: false, was: was_quarantined })
            }
        })
    }
}

/// Asks the user, and returns the status after the answer. Fails if it has further unknown clusters.
async fn confirm_unknown_clusters(
    server: &Server,
    shown: &RestoreStatus,
) -> Result<RestoreStatus, Failure> {
    output::write_stderr(&format_status(shown));
    let count = shown.strays.len();
    let question = format!(
        "{count} unknown clusters send heartbeats. Confirming deactivates their \
         enterprise features."
    );
    confirm::require_typed(
        &question,
        "confirm",
        "muster restore status, then muster restore confirm --yes",
    )?;

    let was_shown = |stray: &StrayCluster| shown.strays.iter().any(|it| it.id == stray.id);
    let is_same = |current: &RestoreStatus| current.strays.iter().all(was_shown);
    confirm::require_same(fetch_status(server), is_same).await
}

fn origin_text(status: &RestoreStatus) -> String {
    match status.origin() {
        RestoreOrigin::Unspecified => {
            "nothing: it was created empty although there are backups".to_owned()
        }
        RestoreOrigin::Snapshot => "a snapshot".to_owned(),
        RestoreOrigin::Survivor => "the surviving replica of a lost group".to_owned(),
        RestoreOrigin::Rollback => {
            format!("older volumes: {} has a later state", status.witness)
        }
    }
}

fn format_status(status: &RestoreStatus) -> String {
    if !status.quarantined {
        return "not in quarantine: unknown clusters are rejected\n".to_owned();
    }

    let mut text = properties(&[
        ("quarantine", "unknown clusters have to retry their heartbeats".to_owned()),
        ("restored from", origin_text(status)),
        ("since", go_format::rfc3339_or_nil(status.since.as_ref())),
        ("unknown clusters", status.strays.len().to_string()),
        ("other heartbeats", status.untold_beats.to_string()),
    ]);
    if !status.strays.is_empty() {
        let rows: Vec<_> = status.strays.iter().map(stray_row).collect();
        text.push_str(&table(["ID", "HEARTBEATS", "LAST", "WHY"], &rows));
    }
    text
}

fn stray_row(stray: &StrayCluster) -> [String; 4] {
    let reason = if stray.registered { "wrong secret" } else { "not registered" };
    let last = go_format::rfc3339_or_nil(stray.last_beat.as_ref());
    [stray.id.clone(), stray.beats.to_string(), last, reason.to_owned()]
}

#[derive(Serialize)]
struct StatusJson<'a> {
    quarantined: bool,
    origin: String,
    since: Option<String>,
    strays: Vec<StrayJson<'a>>,
    untold_beats: u64,
    witness: &'a str,
}

#[derive(Serialize)]
struct StrayJson<'a> {
    id: &'a str,
    beats: u64,
    last_beat: Option<String>,
    registered: bool,
}

fn status_json(status: &RestoreStatus) -> StatusJson<'_> {
    let time = |time: Option<&prost_types::Timestamp>| {
        time.map(|time| go_format::rfc3339_or_nil(Some(time)))
    };
    let strays = status.strays.iter().map(|stray| StrayJson {
        id: &stray.id,
        beats: stray.beats,
        last_beat: time(stray.last_beat.as_ref()),
        registered: stray.registered,
    });
    StatusJson {
        quarantined: status.quarantined,
        origin: status.origin().as_str_name().trim_start_matches("RESTORE_ORIGIN_").to_lowercase(),
        since: time(status.since.as_ref()),
        strays: strays.collect(),
        untold_beats: status.untold_beats,
        witness: &status.witness,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use prost_types::Timestamp;

    use super::*;

    #[test]
    fn the_status_lists_unknown_clusters() {
        let at = Some(Timestamp { seconds: 1_621_622_256, nanos: 0 });
        let stray = |id: &str, registered| StrayCluster {
            id: id.to_owned(),
            beats: 3,
            last_beat: at,
            registered,
        };
        let status = RestoreStatus {
            quarantined: true,
            origin: RestoreOrigin::Snapshot.into(),
            since: at,
            strays: vec![stray("payroll", false), stray("lab", true)],
            ..RestoreStatus::default()
        };
        expect![[r#"
            quarantine:       unknown clusters have to retry their heartbeats
            restored from:    a snapshot
            since:            2021-05-21T18:37:36Z
            unknown clusters: 2
            other heartbeats: 0
            ID       HEARTBEATS  LAST                  WHY
            payroll  3           2021-05-21T18:37:36Z  not registered
            lab      3           2021-05-21T18:37:36Z  wrong secret
        "#]]
        .assert_eq(&format_status(&status));
        assert_eq!(output::to_json(status_json(&status))["strays"][1]["registered"], true);
        assert_eq!(
            format_status(&RestoreStatus::default()),
            "not in quarantine: unknown clusters are rejected\n"
        );
    }
}
