//! The output of `muster restore status`.

use std::fmt::Write as _;

use muster_proto::v1::{NewerBackup, RestoreOrigin, RestoreStatus, StrayCluster};
use muster_text::escape::escape_line;
use serde::Serialize;

use super::checklist::{self, Step};
use crate::format::go_format;
use crate::format::relative_time::{ago, whole_seconds};
use crate::format::table::{Table, properties};

/// The steps are wrapped, so that they fit an ordinary terminal.
const LINE_CHARACTERS_MAX: usize = 96;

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

pub(super) fn format_status(status: &RestoreStatus) -> String {
    let mut text = if status.quarantined {
        format_quarantine(status)
    } else {
        "not in quarantine: there is no restore to confirm\n".to_owned()
    };
    if !status.strays.is_empty() {
        let strays = Table::of(&status.strays)
            .column("ID", |it| &it.id)
            .column("HEARTBEATS", |it| it.beats)
            .column("LAST", |it| whole_seconds(it.last_beat.as_ref()))
            .column("WHY", stray_reason);
        text.push_str(&strays.text());
    }
    if status.untold_beats > 0 {
        let count = status.untold_beats;
        let _ = writeln!(text, "The list is cut: {count} heartbeats came from further clusters.");
    }

    let steps = checklist::steps(status);
    if !steps.is_empty() {
        text.push_str(
            "\nWhat is left to do, in this order (replace the parts in angle brackets):\n",
        );
    }
    for (number, step) in (1..).zip(steps) {
        // Flags and names must stay whole, so that they can be copied.
        let options = textwrap::Options::new(LINE_CHARACTERS_MAX)
            .break_words(false)
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        let escaped = escape_line(&step.text);
        let lines = textwrap::wrap(&escaped, options);
        let _ = writeln!(text, "\n{number}. {}", lines.join("\n   "));
        for command in step.commands {
            let _ = writeln!(text, "     {}", escape_line(&command));
        }
    }
    text
}

fn format_quarantine(status: &RestoreStatus) -> String {
    let mut lines = vec![
        ("quarantine", "the restore is not confirmed".to_owned()),
        ("restored from", origin_text(status)),
    ];
    if let Some(backup) = &status.backup_time {
        let age = ago(Some(backup), status.time.as_ref());
        let time = whole_seconds(Some(backup));
        lines.push(("data from", format!("{time} ({age}); later changes are lost")));
    }
    lines.push(("since", whole_seconds(status.since.as_ref())));
    if status.registered_clusters > 0 {
        let (heard, all) = (status.heard_clusters, status.registered_clusters);
        lines.push(("known clusters", format!("{heard} of {all} have sent a heartbeat since")));
    }
    lines.push(("unknown clusters", status.strays.len().to_string()));
    lines.extend(carried_over(status.newer_backup.as_ref()));

    properties(&lines)
}

fn carried_over(newer: Option<&NewerBackup>) -> Vec<(&'static str, String)> {
    let none = NewerBackup::default();
    let newer = newer.unwrap_or(&none);
    let source = if newer.name.is_empty() {
        "none was read, so later locks and revocations are lost".to_owned()
    } else {
        format!("{}, whose locks and revocations are carried over", newer.name)
    };
    let root_token = if newer.has_new_root_token { "that of the newer backup" } else { "" };

    let withheld: Vec<String> = newer
        .withheld_roles
        .iter()
        .map(|it| format!("{} ({})", it.principal, it.roles.join(", ")))
        .collect();

    let mut lines = vec![
        ("newer backup", source),
        ("problem", newer.problem.clone()),
        ("locked users", newer.locked_users.join(", ")),
        ("revoked robot tokens", newer.robots.join(", ")),
        ("revoked enrollment tokens", newer.enrollment_tokens.join(", ")),
        ("withheld roles", withheld.join(", ")),
        ("returning policies", newer.returning_policies.join(", ")),
        ("root token", root_token.to_owned()),
    ];
    lines.retain(|(_, value)| !value.is_empty());
    lines
}

fn stray_reason(stray: &StrayCluster) -> &'static str {
    if stray.registered_since {
        "registered again, but no heartbeat since"
    } else if stray.registered {
        "wrong secret"
    } else {
        "not registered"
    }
}

#[derive(Serialize)]
pub(super) struct StatusJson<'a> {
    quarantined: bool,
    origin: String,
    since: Option<String>,
    strays: Vec<StrayJson<'a>>,
    untold_beats: u64,
    witness: &'a str,
    backup_time: Option<String>,
    suspended_robots: &'a [String],
    suspended_enrollment_tokens: &'a [String],
    newer_backup: Option<NewerBackupJson<'a>>,
    lost_locks: &'a [String],
    newer_locks: &'a [String],
    newer_secrets: &'a [String],
    newer_policies: &'a [String],
    steps: Vec<Step>,
}

#[derive(Serialize)]
struct NewerBackupJson<'a> {
    name: &'a str,
    locked_users: &'a [String],
    robots: &'a [String],
    enrollment_tokens: &'a [String],
    has_new_root_token: bool,
    problem: &'a str,
    withheld_roles: Vec<WithheldRolesJson<'a>>,
    returning_policies: &'a [String],
}

#[derive(Serialize)]
struct WithheldRolesJson<'a> {
    principal: &'a str,
    roles: &'a [String],
    command: &'a str,
}

#[derive(Serialize)]
struct StrayJson<'a> {
    id: &'a str,
    beats: u64,
    last_beat: Option<String>,
    registered: bool,
}

pub(super) fn status_json(status: &RestoreStatus) -> StatusJson<'_> {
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
        backup_time: time(status.backup_time.as_ref()),
        suspended_robots: &status.suspended_robots,
        suspended_enrollment_tokens: &status.suspended_enrollment_tokens,
        newer_backup: status.newer_backup.as_ref().map(|newer| NewerBackupJson {
            withheld_roles: newer
                .withheld_roles
                .iter()
                .map(|it| WithheldRolesJson {
                    principal: &it.principal,
                    roles: &it.roles,
                    command: &it.command,
                })
                .collect(),
            returning_policies: &newer.returning_policies,
            name: &newer.name,
            locked_users: &newer.locked_users,
            robots: &newer.robots,
            enrollment_tokens: &newer.enrollment_tokens,
            has_new_root_token: newer.has_new_root_token,
            problem: &newer.problem,
        }),
        lost_locks: &status.lost_locks,
        newer_locks: &status.newer_locks,
        newer_secrets: &status.newer_secrets,
        newer_policies: &status.newer_policies,
        steps: checklist::steps(status),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use muster_proto::v1::StraySender;
    use prost_types::Timestamp;

    use super::*;
    use crate::output;

    const RESTORED: i64 = 1_621_622_256;

    fn at(minutes: i64) -> Timestamp {
        Timestamp { seconds: RESTORED + minutes * 60, nanos: 0 }
    }

    fn quarantine_after(minutes: i64) -> RestoreStatus {
        RestoreStatus {
            quarantined: true,
            origin: RestoreOrigin::Snapshot.into(),
            since: Some(at(0)),
            time: Some(at(minutes)),
            backup_time: Some(at(-40)),
            registered_clusters: 5,
            heard_clusters: 4,
            ..RestoreStatus::default()
        }
    }

    fn stray(id: &str, sender: StraySender) -> StrayCluster {
        let last_beat = Some(at(1));
        StrayCluster {
            id: id.to_owned(),
            beats: 3,
            last_beat,
            sender: sender.into(),
            ..StrayCluster::default()
        }
    }

    #[test]
    fn each_loss_has_its_command() {
        let status = RestoreStatus {
            strays: vec![
                stray("payroll", StraySender::AgentWithToken),
                stray("legal", StraySender::AgentWithCredentials),
                stray("lab 2", StraySender::Pachd),
                StrayCluster { registered: true, ..stray("old", StraySender::Pachd) },
                StrayCluster { registered: true, managed: true, ..stray("hr", StraySender::Pachd) },
            ],
            absent_replicas: vec!["c".to_owned()],
            lost_locks: vec!["bob@example.com".to_owned()],
            newer_locks: vec!["hr".to_owned()],
            newer_secrets: vec!["hr".to_owned(), "sales".to_owned()],
            newer_policies: vec!["sales".to_owned()],
            suspended_robots: vec!["robot:ci".to_owned()],
            suspended_enrollment_tokens: vec!["0123456789ab".to_owned()],
            missing_clients: [("lab".to_owned(), "lab-login".to_owned())].into(),
            ..quarantine_after(2)
        };
        expect![[r#"
            quarantine:       the restore is not confirmed
            restored from:    a snapshot
            data from:        2021-05-21T17:57:36Z (42m ago); later changes are lost
            since:            2021-05-21T18:37:36Z
            known clusters:   4 of 5 have sent a heartbeat since
            unknown clusters: 5
            newer backup:     none was read, so later locks and revocations are lost
            ID       HEARTBEATS  LAST                  WHY
            payroll  3           2021-05-21T18:38:36Z  not registered
            legal    3           2021-05-21T18:38:36Z  not registered
            lab 2    3           2021-05-21T18:38:36Z  not registered
            old      3           2021-05-21T18:38:36Z  wrong secret
            hr       3           2021-05-21T18:38:36Z  wrong secret

            What is left to do, in this order (replace the parts in angle brackets):

            1. These tokens of robots and for enrollment work again after the confirmation. Revoke only those
               that you had revoked after the newest backup.
                 muster auth revoke --enterprise --user robot:ci
                 muster cluster enrollment-token revoke 0123456789ab

            2. The agents of hr keep locks that Muster lacks, so these users can sign in everywhere else. Adopt
               each lock for the whole fleet with its command, or drop it with `muster user unlock` and the
               same name.
                 muster user lock bob@example.com

            3. Create a new token for each cluster that has enrolled itself. Give the cluster the region, the
               tier and all labels that it had, and change no policy until then, or its users will lose their
               roles. Put the token into the agent's --enrollment-token-file (in Helm,
               credentials.enrollmentToken). The agent needs no restart.
                 muster cluster enrollment-token create --reusable --cluster=payroll --region <REGION> --tier <TIER> --label <KEY=VALUE>

            4. Repeat the enrollment of each cluster that you have enrolled by hand. DIR must have its latest
               credentials, because older ones lock the agent out. Give the cluster the region, the tier and
               all labels that it had, and change no policy until then, or its users will lose their roles.
                 muster cluster create legal --force --cluster <PACHD> --out <DIR> --region <REGION> --tier <TIER> --label <KEY=VALUE>

            5. Register each cluster that is not managed again, with the cluster as pachctl's active context
               and Muster as its enterprise context. If Pachyderm's chart registers the cluster, restart its
               pachd instead. If an agent monitors the cluster, restart the agent afterwards.
                 pachctl enterprise register --id='lab 2'
                 muster license delete-cluster --id=old && pachctl enterprise register --id=old

            6. Repeat the rotations of secrets that the restore has lost.
                 muster cluster rotate-secrets hr
                 muster cluster rotate-secrets sales

            7. Nobody can sign in to a cluster through Muster without its OIDC client. Create the missing ones:
               lab-login of lab. At the cluster, `pachctl auth get-config` prints the values for the fields id,
               secret and redirect_uris of FILE, which also needs a name.
                 muster idp create-client --config <FILE>

            8. Repeat all lost changes of policies with one command, because the first change replaces all
               newer policies at sales. `muster export policies` writes a file to edit. `muster restore confirm
               --dry-run` shows what is lost. To accept the restored policies instead, skip this step.
                 muster apply --prune --file <FILE>

            9. Start the replicas that have not joined the group: c. If one has run for more than a minute, its
               log says why it cannot join.
                 muster doctor

            10. Repeat the other lost changes, such as new roles. Muster cannot list them, but the runbook says
               where to find them.
                 muster help runbook after-a-restore

            11. Confirm that this group is production. Clusters that Muster does not know keep their license,
               and this list goes on showing them.
                 muster restore confirm
        "#]].assert_eq(&format_status(&status));
        assert_eq!(output::to_json(status_json(&status))["strays"][3]["registered"], true);
    }

    #[test]
    fn the_confirmation_needs_no_wait() {
        assert!(format_status(&quarantine_after(0)).ends_with("muster restore confirm\n"));
    }

    #[test]
    fn a_cluster_that_is_registered_again_is_not_deleted() {
        let repaired = StrayCluster {
            registered: true,
            registered_since: true,
            ..stray("lab", StraySender::Pachd)
        };
        let text = format_status(&RestoreStatus { strays: vec![repaired], ..quarantine_after(60) });
        assert!(!text.contains("--id=lab"), "{text}");
    }

    #[test]
    fn without_a_restore_nothing_is_left() {
        assert_eq!(
            format_status(&RestoreStatus::default()),
            "not in quarantine: there is no restore to confirm\n"
        );
    }
}
