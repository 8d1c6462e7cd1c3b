//! The management of one cluster: what its page shows of it, and the rotation of its secrets.

use askama::Template;
use muster_proto::v1::{ClusterFilter, PolicyDrift, RotateSecretsRequest};
use muster_state::rpcs;
use muster_views::cluster::Cluster;
use muster_views::management::{drift_name, failed_conditions, management_fields, resource_text};
use tonic::Status;

use super::{api, facts, total};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::pages::cluster::requested;
use crate::console::pages::section::{Cell, Row, Section, column, optional};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{cluster_url, or_dash};

#[derive(Template)]
#[template(path = "console/cluster_management.html")]
pub(in crate::console::pages) struct ManagementCard {
    /// Empty if the cluster was never enrolled.
    facts: Vec<(String, String)>,
    /// Each with its remedy.
    failures: Vec<String>,
    enroll_command: String,
    rotate_url: Option<String>,
}

impl ManagementCard {
    /// None for an enterprise server.
    pub(in crate::console::pages) fn of(
        context: &RequestContext,
        cluster: &Cluster,
    ) -> Option<ManagementCard> {
        let ago = |time: Option<_>| match time {
            None => "never".to_owned(),
            Some(_) => context.relative(time).text().to_owned(),
        };
        let fields =
            cluster.management.iter().flat_map(|management| management_fields(management, ago));
        let failures = cluster.management.iter().flat_map(failed_conditions);
        let enroll = muster("cluster enroll --url URL").argument(&cluster.id);
        (!cluster.enterprise_server).then(|| ManagementCard {
            facts: facts(fields),
            failures: failures
                .map(|failed| format!("Unprotected: {}. {}", failed.detail, failed.remedy.clone()))
                .collect(),
            enroll_command: enroll.to_string(),
            rotate_url: (cluster.managed && context.may(rpcs::MANAGEMENT_ROTATE_SECRETS))
                .then(|| url("/console/cluster/rotate", &[("id", &cluster.id)])),
        })
    }
}

/// None without drift.
pub(in crate::console::pages) fn drift(
    context: &RequestContext,
    cluster: &Cluster,
) -> Option<Section> {
    let drift = &cluster.management.as_ref()?.drift;
    let row = |drift: &PolicyDrift| {
        let separator = if drift.detail.is_empty() { "" } else { ": " };
        Row {
            name: or_dash(&drift.policy),
            cells: vec![
                Cell::Text(format!(
                    "{} for {} on {}",
                    drift.role,
                    drift.principal,
                    resource_text(&drift.project)
                )),
                Cell::Text(format!(
                    "{}{separator}{}",
                    drift_name(drift).replace('-', " "),
                    drift.detail
                )),
                Cell::Time(context.relative(drift.since)),
            ],
        }
    };
    (!drift.is_empty()).then(|| Section {
        title: "Policy drift",
        columns: vec![column("Policy"), column("Role"), column("Drift"), optional("Since")],
        rows: drift.iter().map(row).collect(),
        summary: "The agent reports these differences between policies and the cluster.".to_owned(),
        ..Section::default()
    })
}

pub(in crate::console) async fn rotate(context: &RequestContext) -> Outcome {
    let id = requested(context).await?.id;
    let command = muster("cluster rotate-secrets").argument(&id);
    Form::new(context, &format!("Rotate the secrets of {id}"), command, &cluster_url(&id))
        .effect(
            "The agent replaces the secret of pachd's heartbeats and that of its OIDC client. \
             Muster accepts the previous ones until pachd has the new ones, so no heartbeat or \
             login fails.",
        )
        .run("Rotate the secrets", async {
            let filter = Some(ClusterFilter { ids: vec![id.clone()], ..ClusterFilter::default() });
            let request = RotateSecretsRequest { filter, all: false, dry_run: false };
            match total(api(context).rotate_secrets(request).await?.get_ref().requested.as_ref()) {
                0 => Err(Status::failed_precondition("the cluster has no agent: enroll it first")),
                _ => Ok("The rotation is requested.".to_owned()),
            }
        })
        .await
}
