//! Ending a silence.

use muster_log::{Silence, SilenceChange};
use muster_monitoring::recurrence::Zone;
use muster_proto::v1::EndSilenceRequest;
use muster_state::monitoring::silences::immediate::silence_to_end;
use tonic::Status;

use super::message::sorted;
use super::{Sender, SilencePlan, entries_with_version, meant_by, refusal, unknown};
use crate::shell::quote;

/// `named` are the stored entries that go by the request's name. `of_cluster` returns the running
/// immediate silences of the cluster with an ID.
pub fn plan_end(
    request: &EndSilenceRequest,
    named: &[Silence],
    of_cluster: impl Fn(&str) -> Vec<Silence>,
    sender: Sender<'_>,
) -> Result<SilencePlan, Status> {
    if !request.name.is_empty() && !request.clusters.is_empty() {
        return Err(refusal("name", "it cannot be combined with IDs"));
    }

    let mut plan = SilencePlan::default();
    if !request.clusters.is_empty() {
        for id in sorted(&request.clusters) {
            // The maintenance of a deployment script may have run out before the script ends it.
            let mut silences = of_cluster(&id);
            silences.retain(|it| it.is_maintenance() || it.author == sender.name);
            if let Some(ended) = silence_to_end(silences.iter(), sender.name) {
                plan.remove(ended.for_clusters(vec![id]));
            }
        }
        return Ok(plan);
    }

    let entries = if request.if_version.is_empty() {
        meant_by(sender.name, named).into_iter().filter(|it| it.name == request.name).collect()
    } else {
        entries_with_version(&request.if_version, named)?
    };
    if entries.is_empty() {
        let silences = of_cluster(&request.name);
        let ended =
            silence_to_end(silences.iter(), sender.name).ok_or_else(|| unknown(&request.name))?;
        plan.remove(ended.for_clusters(vec![request.name.clone()]));
        return Ok(plan);
    }

    for old in entries {
        if !old.recurs() || request.delete_schedule {
            plan.remove(old.clone());
        } else if !old.is_waiting {
            let now = sender.now.as_micros();
            let ended = Silence { start_us: now, end_us: now, is_waiting: true, ..old.clone() };
            plan.previous.push(old.clone());
            plan.changes.push(SilenceChange { old: Some(old.clone()), new: Some(ended) });
        }
    }
    if plan.changes.is_empty() {
        return Err(refusal("silence", "it is not running, and can only be deleted"));
    }
    Ok(plan)
}

/// Says that a cluster still has this silence, and how to end that.
pub fn remaining_warning(id: &str, silence: &Silence) -> String {
    let author =
        if silence.author.is_empty() { String::new() } else { format!(" by {}", silence.author) };
    let end = match silence.end().to_proto() {
        _ if silence.is_waiting => "which is planned".to_owned(),
        Some(end) => format!("which ends on {}", Zone::default().describe(end.seconds)),
        None => "which has no end".to_owned(),
    };

    let name = if silence.name.is_empty() { id } else { &silence.name };
    let command = if silence.is_mute() {
        format!("cluster update {} --unmute", quote(id))
    } else if silence.is_waiting {
        format!("silence delete {}", quote(name))
    } else {
        format!("silence end {}", quote(name))
    };
    format!(
        "{id} stays in the silence {name:?}{author}, {end}. To end that silence, run: muster {command}"
    )
}
