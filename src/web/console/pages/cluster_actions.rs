//! Changes of one cluster.

use std::collections::BTreeMap;

use muster_pachyderm::license_v2::DeleteClusterRequest;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_proto::v1::{ClusterFilter, SetAttributesRequest};
use tonic::Status;

use super::cluster::{describe, is_own};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::{Field, Form};
use crate::console::text::cluster_url;
use crate::console::visit::Visit;

const MUTE_DURATIONS: [(&str, &str); 5] = [
    ("3600", "1 hour"),
    ("86400", "1 day"),
    ("604800", "7 days"),
    ("2592000", "30 days"),
    ("never", "Until it is unmuted"),
];

pub(in crate::console) async fn edit(visit: &Visit) -> Outcome {
    let cluster = describe(visit).await?.cluster.unwrap_or_default();
    let id = &cluster.id;
    let lines: Vec<String> =
        cluster.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let or = |value: &str, placeholder: &str| {
        if value.is_empty() { placeholder } else { value }.to_owned()
    };
    let command = muster("fleet set")
        .flag("--region", &or(&cluster.region, "REGION"))
        .flag("--tier", &or(&cluster.tier, "TIER"));
    let tier_hint = "The loss of a cluster of the tier production is critical.";
    let labels =
        Field::new("labels", "Labels", &lines.join("\n")).hint("One key=value in each line.");
    Form::new(visit, &format!("Edit {id}"), command.argument(id), &cluster_url(id))
        .effect("Filters, maintenance and receivers select clusters by these attributes.")
        .field(Field::new("region", "Region", &cluster.region))
        .field(Field::new("tier", "Tier", &cluster.tier).hint(tier_hint))
        .field(labels.multiline())
        .field(Field::hidden("shown-region", &cluster.region))
        .field(Field::hidden("shown-tier", &cluster.tier))
        .field(Field::hidden("shown-labels", &lines.join(",")))
        .run("Save", async {
            // What the user has not changed stays as it is now: the agent or another user may set it.
            let changed = |name: &str| {
                let shown = visit.get(&format!("shown-{name}"));
                Some(visit.get(name).trim()).filter(|new| *new != shown).map(str::to_owned)
            };
            let shown = parse_labels(visit.get("shown-labels"))?;
            let mut labels = parse_labels(visit.get("labels"))?;
            let remove_labels =
                shown.keys().filter(|key| !labels.contains_key(*key)).cloned().collect();
            labels.retain(|key, value| shown.get(key) != Some(&*value));
            let request = SetAttributesRequest {
                region: changed("region"),
                tier: changed("tier"),
                set_labels: labels,
                remove_labels,
                ..SetAttributesRequest::default()
            };
            if request == SetAttributesRequest::default() {
                return Ok("Nothing was changed.".to_owned());
            }
            change(visit, request).await.map(|()| "The attributes are saved.".to_owned())
        })
        .await
}

pub(in crate::console) async fn mute(visit: &Visit) -> Outcome {
    let id = describe(visit).await?.cluster.unwrap_or_default().id;
    Form::new(visit, &format!("Mute {id}"), muster("fleet set --mute --for 1d").argument(&id), &cluster_url(&id))
        .effect("Problems of a muted cluster open no incident, so no receiver hears of its loss. Its events are still recorded.")
        .field(Field::new("seconds", "Duration", "86400").options(&MUTE_DURATIONS))
        .field(Field::new("reason", "Reason", "").hint("For other operators."))
        .run("Mute", async {
            let chosen = MUTE_DURATIONS.into_iter().find(|it| it.0 == visit.get("seconds"));
            let (seconds, _) = chosen.ok_or_else(|| Status::invalid_argument("choose a duration"))?;
            let until = seconds.parse().ok().map(|it| visit.server.now().plus_seconds(it));
            let request = SetAttributesRequest {
                muted: Some(true),
                muted_until: until.and_then(muster_state::LogTime::to_proto),
                mute_reason: visit.get("reason").trim().to_owned(),
                ..SetAttributesRequest::default()
            };
            change(visit, request).await.map(|()| format!("{id} is muted."))
        })
        .await
}

pub(in crate::console) async fn unmute(visit: &Visit) -> Outcome {
    let id = describe(visit).await?.cluster.unwrap_or_default().id;
    Form::new(
        visit,
        &format!("Unmute {id}"),
        muster("fleet set --unmute").argument(&id),
        &cluster_url(&id),
    )
    .effect("Problems of the cluster open incidents again, including one that it has now.")
    .run("Unmute", async {
        let request = SetAttributesRequest { muted: Some(false), ..Default::default() };
        change(visit, request).await.map(|()| format!("{id} is no longer muted."))
    })
    .await
}

pub(in crate::console) async fn delete(visit: &Visit) -> Outcome {
    let cluster = describe(visit).await?.cluster.unwrap_or_default();
    if is_own(&cluster) {
        return Err(Status::failed_precondition(
            "this is the registration of Muster itself, without which it refuses its users",
        ));
    }
    let id = &cluster.id;
    let last = match cluster.last_heartbeat {
        None => "It has never sent a heartbeat.".to_owned(),
        time => format!("Its last heartbeat arrived {}.", visit.relative(time).text()),
    };
    let command = muster("license delete-cluster").flag("--id", id);
    Form::new(visit, &format!("Delete {id}"), command, &cluster_url(id))
        .effect(format!(
            "If the cluster still runs, it disables its enterprise features at its next heartbeat, and \
             locks out all users except its administrators, until it is registered again. {last}"
        ))
        .effect("Its attributes and its availability are deleted. Its OIDC client and its data remain.")
        .confirm_name(id)
        .run_then("Delete the cluster", "/console/clusters", async {
            let request = DeleteClusterRequest { id: id.clone() };
            let deleted = LicenseClient::new(visit.channel()).delete_cluster(request).await;
            deleted.map(|_| format!("{id} is deleted."))
        })
        .await
}

async fn change(visit: &Visit, request: SetAttributesRequest) -> Result<(), Status> {
    let filter =
        ClusterFilter { ids: vec![visit.get("id").to_owned()], ..ClusterFilter::default() };
    let request = SetAttributesRequest { filter: Some(filter), ..request };
    visit.fleet().set_attributes(request).await.map(drop)
}

pub(super) fn parse_labels(text: &str) -> Result<BTreeMap<String, String>, Status> {
    let lines = text.split(['\n', ',']).map(str::trim).filter(|line| !line.is_empty());
    let mut labels = BTreeMap::new();
    for line in lines {
        let invalid = |problem| Status::invalid_argument(format!("the label {line} {problem}"));
        let (key, value) =
            line.split_once('=').ok_or_else(|| invalid("is not of the form key=value"))?;
        if labels.insert(key.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(invalid("repeats a key"));
        }
    }
    Ok(labels)
}
