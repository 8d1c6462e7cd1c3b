//! Changes of one cluster.

use std::collections::BTreeMap;

use muster_pachyderm::identity_v2::DeleteOidcClientRequest;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::license_v2::DeleteClusterRequest;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{ClusterFilter, SetAttributesRequest};
use muster_state::rpcs;
use muster_views::cluster::Cluster;
use muster_views::label::{self, REPORTED};
use tonic::Status;

use super::cluster::requested;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::KnownClusters;
use crate::console::problem::simultaneous_change;
use crate::console::request_context::RequestContext;
use crate::console::text::cluster_url;

const EDIT_EFFECT: &str = "Access policies, silences and receivers select clusters by these attributes. If roles or \
     alerts would change, you see a preview first.";

pub(in crate::console) async fn edit(context: &RequestContext) -> Outcome {
    let cluster = requested(context).await?;
    let form = edit_form(context, &cluster, &KnownClusters::fetch(context).await);

    let request = edited(context, &cluster);
    if request.as_ref().is_ok_and(|request| *request == SetAttributesRequest::default()) {
        return form.run("Save", async { Ok("Nothing was changed.".to_owned()) }).await;
    }
    change(context, form, "Save", of_cluster(&cluster.id, request), "The attributes are saved.")
        .await
}

fn edit_form<'a>(
    context: &'a RequestContext,
    cluster: &Cluster,
    known: &KnownClusters,
) -> Form<'a> {
    let id = &cluster.id;
    let assigned = cluster.assigned_pairs();
    let mut reported = cluster.reported_pairs();
    let region = if cluster.region_reported { "" } else { &cluster.region };
    if cluster.region_reported {
        reported.push(format!("region={}", cluster.region));
    }

    let command = muster("cluster update")
        .flag("--region", if region.is_empty() { "REGION" } else { region })
        .flag("--tier", if cluster.tier.is_empty() { "TIER" } else { &cluster.tier });
    let tier_hint = "An outage is critical in the tier production, and without a tier.";
    let labels =
        Field::new("labels", "Labels", &assigned.join("\n")).hint("One key=value in each line.");
    let mut form =
        Form::new(context, &format!("Edit {id}"), command.argument(id), &cluster_url(id))
            .effect(EDIT_EFFECT)
            .field(Field::new("region", "Region", region).suggest(known.regions()))
            .field(Field::new("tier", "Tier", &cluster.tier).hint(tier_hint).suggest(known.tiers()))
            .field(labels.multiline())
            .field(Field::new("label", "Add a known label", "").suggest(known.labels()))
            .field(Field::hidden("shown-region", region))
            .field(Field::hidden("shown-tier", &cluster.tier))
            .field(Field::hidden("shown-labels", &assigned.join(",")));
    if !reported.is_empty() {
        let reported = reported.join(", ");
        form = form.effect(format!(
            "The cluster also has {reported} ({REPORTED}). Enter a label here so that policies \
             can use it."
        ));
    }
    form
}

/// What the user has not changed stays as it is now: another user may have set it. Fails if both have
/// changed the same attribute.
fn edited(context: &RequestContext, cluster: &Cluster) -> Result<SetAttributesRequest, Status> {
    let changed = |name: &str| {
        let shown = context.get(&format!("shown-{name}"));
        let entered = context.get(name).trim();
        if entered == shown { None } else { Some(entered.to_owned()) }
    };
    let shown = parse_labels(context.get("shown-labels"))?;
    let mut labels = parse_labels(context.get("labels"))?;
    labels.extend(parse_labels(context.get("label"))?);
    let remove_labels: Vec<String> =
        shown.keys().filter(|key| !labels.contains_key(*key)).cloned().collect();
    labels.retain(|key, value| shown.get(key) != Some(&*value));

    let stored = parse_labels(&cluster.assigned_pairs().join(","))?;
    let region = if cluster.region_reported { "" } else { &cluster.region };
    let is_contested = |(name, value): (&str, &str)| {
        changed(name).is_some()
            && context.was_sent(&format!("shown-{name}"))
            && context.get(&format!("shown-{name}")) != value
    };
    let has_contested_label = context.was_sent("shown-labels")
        && labels.keys().chain(&remove_labels).any(|key| shown.get(key) != stored.get(key));
    if has_contested_label
        || [("region", region), ("tier", &cluster.tier)].into_iter().any(is_contested)
    {
        return Err(simultaneous_change());
    }

    Ok(SetAttributesRequest {
        region: changed("region"),
        tier: changed("tier"),
        set_labels: labels,
        remove_labels,
        ..SetAttributesRequest::default()
    })
}

pub(in crate::console) async fn delete(context: &RequestContext) -> Outcome {
    let described = super::cluster::describe(context).await?;
    let cluster = Cluster::from(described.cluster.unwrap_or_default());
    if cluster.is_own_registration() {
        return Err(Status::failed_precondition(
            "this is the registration of Muster itself, without which it refuses its users",
        ));
    }

    let id = &cluster.id;
    let last = match cluster.last_heartbeat {
        None => "The cluster has never sent a heartbeat.".to_owned(),
        time => format!("Its last heartbeat arrived {}.", context.relative(time).text()),
    };
    let linked = cluster.management.as_ref().map_or_default(|it| it.clients.as_slice());
    let may_delete_clients = context.may(rpcs::IDENTITY_DELETE_OIDC_CLIENT);
    let deleted_clients = if may_delete_clients { linked } else { &[] };
    let keeps_clients = deleted_clients.len() < linked.len();
    let command =
        muster(if keeps_clients { "cluster delete --keep-clients" } else { "cluster delete" });
    let logins = if deleted_clients.is_empty() {
        "Its OIDC client remains, so users can still log in there.".to_owned()
    } else {
        format!(
            "Logins to the cluster stop working, because these OIDC clients are deleted: {}.",
            linked.join(", ")
        )
    };

    let tokens = match described.enrollment_tokens.as_slice() {
        [] => String::new(),
        ids => format!(" These enrollment tokens are revoked: {}.", ids.join(", ")),
    };

    Form::new(context, &format!("Delete {id}"), command.argument(id), &cluster_url(id))
        .effect(format!(
            "If the cluster still runs, it disables its enterprise features at its next \
             heartbeat, and locks out all users except its administrators, until it is registered \
             again. {last}"
        ))
        .effect(
            "The cluster's incidents are closed, and its availability history is deleted. \
             Policies and locks no longer apply to it.",
        )
        .effect(logins + &tokens)
        .effect("The cluster's data and role bindings remain.")
        .confirm_name(id)
        .run_then("Delete the cluster", "/console/clusters", async {
            let request = DeleteClusterRequest { id: id.clone() };
            // The cluster comes first: if that is refused, its logins must continue to work.
            LicenseClient::new(context.channel()).delete_cluster(request).await?;
            for client in deleted_clients {
                let request = DeleteOidcClientRequest { id: client.clone() };
                IdentityClient::new(context.channel()).delete_oidc_client(request).await?;
            }
            Ok(format!("{id} is deleted."))
        })
        .await
}

/// The request, or what is wrong with the form's input.
type Entered = Result<SetAttributesRequest, Status>;

fn of_cluster(id: &str, request: Entered) -> Entered {
    let filter = ClusterFilter { ids: vec![id.to_owned()], ..ClusterFilter::default() };
    Ok(SetAttributesRequest { filter: Some(filter), ..request? })
}

async fn change(
    context: &RequestContext,
    form: Form<'_>,
    button: &'static str,
    request: Entered,
    notice: &str,
) -> Outcome {
    let form = form.planned(request.clone().map(Step::SetAttributes));
    let save = async {
        match context.fleet().set_attributes(request?).await?.into_inner().changed {
            0 => Err(Status::not_found("nothing was changed: the cluster is not registered")),
            _ => Ok(notice.to_owned()),
        }
    };
    Box::pin(form.run(button, save)).await
}

pub(super) fn parse_labels(text: &str) -> Result<BTreeMap<String, String>, Status> {
    let mut labels = BTreeMap::new();
    for line in label::split(text) {
        let invalid = |problem| Status::invalid_argument(format!("the label {line} {problem}"));
        let (key, value) = label::parse(line).map_err(invalid)?;
        if labels.insert(key, value).is_some() {
            return Err(invalid("repeats a key"));
        }
    }
    Ok(labels)
}
