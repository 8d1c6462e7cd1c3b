//! What is left to do after a restore, in the order that loses nothing.
//!
//! Locks come first, because the locked users can sign in again. Clusters come before policies: the
//! agent of a cluster that lacks its labels would remove the roles that these labels select.

use muster_proto::v1::{RestoreStatus, StrayCluster, StraySender};
use muster_views::shell::quote;
use serde::Serialize;

use crate::format::relative_time::{in_future, milliseconds_between, whole_seconds};

const ATTRIBUTES: &str = "Give the cluster the region, the tier and all labels that it had, and \
                          change no policy until then, or its users will lose their roles.";

#[derive(Serialize)]
pub(super) struct Step {
    pub(super) text: String,
    pub(super) commands: Vec<String>,
}

impl Step {
    fn new(text: impl Into<String>, commands: Vec<String>) -> Step {
        Step { text: text.into(), commands }
    }
}

/// How the server gets to know a cluster's credentials again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    /// The agent enrolls again with a new token.
    NewToken,
    /// The operator repeats the enrollment.
    Create,
    /// The agent is known, and gives pachd a new secret.
    Rotate,
    /// The cluster is not managed, so the operator gives pachd a new secret.
    Register,
}

impl Repair {
    /// If the server does not tell who has sent the heartbeats, the operator must choose.
    fn candidates(stray: &StrayCluster) -> &'static [Repair] {
        if stray.registered_since {
            return &[];
        }
        match stray.sender() {
            StraySender::AgentWithToken | StraySender::Agent => &[Repair::NewToken],
            StraySender::AgentWithCredentials => &[Repair::Create],
            StraySender::Pachd | StraySender::Unspecified if stray.managed => &[Repair::Rotate],
            StraySender::Pachd | StraySender::MonitoringAgent => &[Repair::Register],
            StraySender::Unspecified => &[Repair::NewToken, Repair::Register],
        }
    }

    fn command(self, stray: &StrayCluster) -> String {
        let id = quote(&stray.id);
        // A managed cluster has kept its attributes. With the brackets, a command that is pasted unchanged
        // fails, and does not put the cluster into the tier TIER.
        let attributes =
            if stray.managed { "" } else { " --region <REGION> --tier <TIER> --label <KEY=VALUE>" };
        match self {
            Repair::NewToken => format!(
                "muster cluster enrollment-token create --reusable --cluster={id}{attributes}"
            ),
            Repair::Create => {
                format!(
                    "muster cluster create {id} --force --cluster <PACHD> --out <DIR>{attributes}"
                )
            }
            Repair::Rotate => rotate_command(&stray.id),
            Repair::Register if stray.registered => format!(
                "muster license delete-cluster --id={id} && pachctl enterprise register --id={id}"
            ),
            Repair::Register => format!("pachctl enterprise register --id={id}"),
        }
    }

    fn commands(self, status: &RestoreStatus) -> Vec<String> {
        let strays = status.strays.iter().filter(|it| Repair::candidates(it).contains(&self));
        strays.map(|stray| self.command(stray)).collect()
    }
}

fn rotate_command(id: &str) -> String {
    format!("muster cluster rotate-secrets {}", quote(id))
}

/// The steps that repair what the server knows to be lost.
fn repairs(status: &RestoreStatus) -> Vec<Step> {
    let locks = status.lost_locks.iter().map(|user| format!("muster user lock {}", quote(user)));
    let mut rotations = Repair::Rotate.commands(status);
    rotations.extend(status.newer_secrets.iter().map(|id| rotate_command(id)));
    rotations.sort();
    rotations.dedup();

    let mut steps = vec![
        Step::new(
            "Lock these users again, or unlock them. Their agents keep the locks, but Muster has \
             lost them.",
            locks.collect(),
        ),
        Step::new(
            format!(
                "Create a new token for each cluster that has enrolled itself. {ATTRIBUTES} Put the \
                 token into the agent's --enrollment-token-file (in Helm, the Secret muster-agent). \
                 The agent needs no restart."
            ),
            Repair::NewToken.commands(status),
        ),
        Step::new(
            format!(
                "Repeat the enrollment of each cluster that you have enrolled by hand. DIR must \
                 have its latest credentials, because older ones lock the agent out. {ATTRIBUTES}"
            ),
            Repair::Create.commands(status),
        ),
        Step::new(
            "Register each cluster that is not managed again, with the cluster as pachctl's active \
             context and Muster as its enterprise context. If Pachyderm's chart registers the \
             cluster, restart its pachd instead. If an agent monitors the cluster, restart the \
             agent afterwards.",
            Repair::Register.commands(status),
        ),
        Step::new("Repeat the rotations of secrets that the restore has lost.", rotations),
    ];
    steps.retain(|step| !step.commands.is_empty());

    if !status.newer_policies.is_empty() {
        let text = format!(
            "Repeat all lost changes of policies with one command, because the first change \
             replaces all newer policies at {}. `muster export policies` writes a file to \
             edit. `muster policy confirm --dry-run` shows what is lost. To accept the restored \
             policies instead, run it without that flag.",
            status.newer_policies.join(", ")
        );
        steps.push(Step::new(text, vec!["muster apply --prune --file <FILE>".to_owned()]));
    }
    steps
}

/// Whether there are clusters, but none has reached this group, as when the DNS leads elsewhere.
fn is_unreached(status: &RestoreStatus) -> bool {
    status.registered_clusters > 0 && status.heard_clusters == 0 && status.strays.is_empty()
}

/// Such as `2030-01-31T11:00:00Z (in 58m)`; none once that time has passed.
fn end_of_wait(status: &RestoreStatus) -> Option<String> {
    let (now, end) = status.time.as_ref().zip(status.wait_until.as_ref())?;
    if milliseconds_between(now, end) == 0 {
        return None;
    }
    Some(format!("{} ({})", whole_seconds(Some(end)), in_future(Some(end), Some(now))))
}

pub(super) fn steps(status: &RestoreStatus) -> Vec<Step> {
    let mut steps = repairs(status);
    if !status.quarantined {
        return steps;
    }
    let is_ready =
        steps.is_empty() && status.strays.is_empty() && early_confirmation(status).is_none();

    if !status.absent_replicas.is_empty() {
        let text = format!(
            "Start the replicas that have not joined the group: {}. If one has run for more than a \
             minute, its log says why it cannot join.",
            status.absent_replicas.join(", ")
        );
        steps.push(Step::new(text, vec!["muster doctor".to_owned()]));
    }
    steps.push(Step::new(
        "Repeat the other lost changes, such as revoked tokens. Muster cannot list them, but this \
         table names each kind.",
        vec!["muster help runbook after-a-restore".to_owned()],
    ));
    if is_unreached(status) {
        steps.push(Step::new(
            "No cluster has reached this group yet. Check that Muster's address leads here. If it \
             does not, correct it, and wait for an hour from then.",
            Vec::new(),
        ));
    }
    if let Some(end) = end_of_wait(status) {
        let text = format!(
            "Wait until {end}. pachd sends one heartbeat per hour, so further unknown clusters may \
             appear until then."
        );
        steps.push(Step::new(text, Vec::new()));
    }

    steps.push(if is_ready {
        Step::new(
            "End the quarantine. From then on, unknown clusters are rejected.",
            vec!["muster restore confirm".to_owned()],
        )
    } else {
        Step::new(
            "Check again. When nothing else is left, this list says how to end the quarantine.",
            vec!["muster restore status".to_owned()],
        )
    });
    steps
}

/// What a confirmation risks now, apart from the unknown clusters that are listed.
pub(super) fn early_confirmation(status: &RestoreStatus) -> Option<String> {
    if !status.quarantined {
        return None;
    }
    let mut risks = Vec::new();
    if let Some(end) = end_of_wait(status) {
        risks.push(format!(
            "Until {end}, a cluster that was registered after the backup may not have sent a \
             heartbeat yet."
        ));
    } else if is_unreached(status) {
        risks.push("No cluster has reached this group yet, so some may be unknown.".to_owned());
    }
    if !status.newer_secrets.is_empty() {
        let ids = status.newer_secrets.join(", ");
        risks.push(format!("The restore has lost the secrets of {ids}."));
    }

    if risks.is_empty() {
        return None;
    }
    let risks = risks.join(" ");
    Some(format!("{risks} Such a cluster would be rejected, and lose its enterprise features."))
}
