//! What is left to do after a restore, in the order that loses nothing.
//!
//! Clusters come before policies: the agent of a cluster that lacks its labels would remove the roles
//! that these labels select.

use muster_proto::v1::{RestoreStatus, StrayCluster, StraySender};
use muster_views::shell::quote;
use serde::Serialize;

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
    fn of(stray: &StrayCluster) -> Option<Repair> {
        if stray.registered_since {
            return None;
        }
        Some(match stray.sender() {
            StraySender::AgentWithToken | StraySender::Agent => Repair::NewToken,
            StraySender::AgentWithCredentials => Repair::Create,
            StraySender::Pachd | StraySender::Unspecified if stray.managed => Repair::Rotate,
            StraySender::Pachd | StraySender::Unspecified | StraySender::MonitoringAgent => {
                Repair::Register
            }
        })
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
        let strays = status.strays.iter().filter(|it| Repair::of(it) == Some(self));
        strays.map(|stray| self.command(stray)).collect()
    }
}

fn rotate_command(id: &str) -> String {
    format!("muster cluster rotate-secrets {}", quote(id))
}

fn missing_clients(status: &RestoreStatus) -> Step {
    let clients = status.missing_clients.iter().map(|(id, client)| format!("{client} of {id}"));
    let mut clients: Vec<String> = clients.collect();
    clients.sort();
    let text = format!(
        "Nobody can sign in to a cluster through Muster without its OIDC client. Create the missing ones: \
         {}. At the cluster, `pachctl auth get-config` prints the values for the fields id, secret and \
         redirect_uris of FILE, which also needs a name.",
        clients.join(", ")
    );
    let command =
        (!clients.is_empty()).then(|| "muster idp create-client --config <FILE>".to_owned());
    Step::new(text, Vec::from_iter(command))
}

/// The commands that revoke the tokens which the confirmation makes valid.
fn revocations(status: &RestoreStatus) -> Vec<String> {
    let robots = status.suspended_robots.iter();
    let robots =
        robots.map(|robot| format!("muster auth revoke --enterprise --user {}", quote(robot)));
    let tokens = status.suspended_enrollment_tokens.iter();
    robots.chain(tokens.map(|id| format!("muster cluster enrollment-token revoke {id}"))).collect()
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
            format!(
                "The agents of {} keep locks that Muster lacks, so these users can sign in everywhere \
                 else. Adopt each lock for the whole fleet with its command, or drop it with `muster \
                 user unlock` and the same name.",
                status.newer_locks.join(", ")
            ),
            locks.collect(),
        ),
        Step::new(
            format!(
                "Create a new token for each cluster that has enrolled itself. {ATTRIBUTES} Put the \
                 token into the agent's --enrollment-token-file (in Helm, credentials.enrollmentToken). \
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
        missing_clients(status),
    ];
    steps.retain(|step| !step.commands.is_empty());

    if !status.newer_policies.is_empty() && !status.quarantined {
        let text = format!(
            "The agents of {} keep policies that Muster has lost, and follow no change of a policy. The \
             command names the roles that differ. To adopt those, repeat the lost changes, for example \
             with `muster apply`. To drop whatever still differs, run it without --dry-run.",
            status.newer_policies.join(", ")
        );
        steps.push(Step::new(text, vec!["muster restore confirm --dry-run".to_owned()]));
    } else if !status.newer_policies.is_empty() {
        let text = format!(
            "Repeat all lost changes of policies with one command, because the first change \
             replaces all newer policies at {}. `muster export policies` writes a file to \
             edit. `muster restore confirm --dry-run` shows what is lost. To accept the restored \
             policies instead, skip this step.",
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

pub(super) fn steps(status: &RestoreStatus) -> Vec<Step> {
    let mut steps = repairs(status);
    if !status.quarantined {
        return steps;
    }

    let revocations = revocations(status);
    if !revocations.is_empty() {
        let text = "These tokens of robots and for enrollment work again after the confirmation. Revoke \
                    only those that you had revoked after the newest backup.";
        steps.insert(0, Step::new(text, revocations));
    }
    if !status.absent_replicas.is_empty() {
        let text = format!(
            "Start the replicas that have not joined the group: {}. If one has run for more than a \
             minute, its log says why it cannot join.",
            status.absent_replicas.join(", ")
        );
        steps.push(Step::new(text, vec!["muster doctor".to_owned()]));
    }
    let withheld = status.newer_backup.iter().flat_map(|newer| &newer.withheld_roles);
    let grants: Vec<String> = withheld.map(|it| it.command.clone()).collect();
    if !grants.is_empty() {
        steps.push(Step::new(
            "The newer backup lacks these roles at Muster, so the restore has not given them back. Grant those \
             that were removed by mistake.",
            grants,
        ));
    }
    steps.push(Step::new(
        "Repeat the other lost changes, such as new roles. Muster cannot list them, but the \
         runbook says where to find them.",
        vec!["muster help runbook after-a-restore".to_owned()],
    ));
    if is_unreached(status) {
        steps.push(Step::new(
            "No cluster has reached this group yet. Check that Muster's address leads here.",
            Vec::new(),
        ));
    }
    steps.push(Step::new(
        "Confirm that this group is production. Clusters that Muster does not know keep their license, \
         and this list goes on showing them.",
        vec!["muster restore confirm".to_owned()],
    ));
    steps
}
