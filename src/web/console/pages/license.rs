//! The license, its use, and its activation.

use askama::Template;
use muster_base::license::{SELF_ADDRESS, SELF_ID, TrustRoots, replacement};
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::enterprise_v2;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::enterprise_v2::{GetStateRequest, State};
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_pachyderm::license_v2::{ActivateRequest, AddClusterRequest, GetActivationCodeRequest};
use muster_proto::v1::{ListIncidentsRequest, ReportRequest};
use muster_state::fleet::count_licensed_clusters;
use muster_state::rpcs;
use muster_views::incident::{IncidentList, Topic};
use muster_views::license::{License, LicenseState};
use tonic::Status;

use super::status_card::StatusCard;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::plan::Plan;
use crate::console::problem::present;
use crate::console::request_context::RequestContext;
use crate::console::text::{Time, count, number, or_dash};
use crate::console::{Outcome, problem};

#[derive(Template)]
#[template(path = "console/license.html")]
struct LicensePage<'a> {
    frame: Frame<'a>,
    status_card: StatusCard,
    is_stored: bool,
    facts: Vec<(&'static str, String)>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let request = ReportRequest { page_size: 1, ..ReportRequest::default() };
    let license =
        License::from(present(context.fleet().report(request).await?.into_inner().license)?);
    let one_of_each =
        ListIncidentsRequest { limit_per_alert: 1, ..ListIncidentsRequest::default() };
    let open =
        IncidentList::from(context.incident().list(one_of_each).await?.into_inner()).incidents;
    let about_license = open.iter().filter(|incident| incident.topic == Topic::License);

    let command = if context.may(rpcs::LICENSE_GET_ACTIVATION_CODE) {
        "license get-state"
    } else {
        "cluster report"
    };
    Ok(context.show(&LicensePage {
        frame: context.frame("License", muster(command)),
        status_card: StatusCard::of_license(context, &license, about_license),
        is_stored: license.state != LicenseState::None,
        facts: vec![
            ("State", license.state.name().to_lowercase()),
            ("End", or_dash(Time::exact(license.expires).text())),
            ("Clusters", number(license.clusters)),
            ("Limit of clusters", license.max_clusters.map_or_else(|| "None".to_owned(), number)),
        ],
    }))
}

pub(in crate::console) async fn activate(context: &RequestContext) -> Outcome {
    let own = EnterpriseClient::new(context.channel()).get_state(GetStateRequest {}).await?;
    let is_first = own.into_inner().state() == State::None;
    let (command, effect) = if is_first {
        (
            "license activate",
            "Muster stores the license and registers itself as the cluster localhost, so that the \
             license applies to it.",
        )
    } else {
        (
            "license activate --no-register",
            "The code replaces the stored license. Each cluster gets it with its next heartbeat.",
        )
    };

    let activation_code: String = context.get("code").split_whitespace().collect();
    let mut losses = Vec::new();
    if context.is_post() && !is_first {
        let active = LicenseClient::new(context.channel())
            .get_activation_code(GetActivationCodeRequest {})
            .await;
        let active = active.map_or_default(|active| active.into_inner().activation_code);
        losses = replacement::losses(&active, &activation_code);
        losses.extend(shortfalls(context, &activation_code));
    }

    Form::new(context, "Activate a license", muster(command), "/console/license")
        .effect(effect)
        .with_plan(Plan::of_lines(losses))
        .field(Field::new("code", "Activation code", "").multiline().required())
        .run("Activate", async {
            let request = ActivateRequest { activation_code, expires: None };
            LicenseClient::new(context.channel()).activate(request).await?;
            if is_first && let Err(status) = register_server(context).await {
                let reason = problem::explain(context, &status);
                let text = format!(
                    "the license is stored, but Muster could not register itself. {reason}"
                );
                return Err(Status::failed_precondition(text));
            }
            Ok("The license is activated.".to_owned())
        })
        .await
}

/// How a code falls short of this fleet. Its activation reports if it cannot be read.
fn shortfalls(context: &RequestContext, code: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let Ok(inspection) = TrustRoots::default().inspect(code) else { return lines };
    let Ok(claims) = inspection.claims else { return lines };

    // The activation refuses an expired code, so there is nothing to confirm.
    if context.seconds_until(claims.expiry) <= 0 {
        return lines;
    }
    let registered = count_licensed_clusters(context.state.fleet(), context.state.enterprise());
    if let Some(limit) = claims.max_clusters
        && limit < registered
    {
        lines.push(format!(
            "The fleet has {}, and the new license allows {limit}",
            count(registered, "cluster")
        ));
    }
    lines
}

async fn register_server(context: &RequestContext) -> Result<(), Status> {
    let info = AdminClient::new(context.channel())
        .inspect_cluster(InspectClusterRequest::default())
        .await?;
    let request = AddClusterRequest {
        id: SELF_ID.to_owned(),
        address: SELF_ADDRESS.to_owned(),
        secret: String::new(),
        user_address: SELF_ADDRESS.to_owned(),
        cluster_deployment_id: info.into_inner().deployment_id,
        enterprise_server: true,
    };
    let added = LicenseClient::new(context.channel()).add_cluster(request).await?;
    let request = enterprise_v2::ActivateRequest {
        id: SELF_ID.to_owned(),
        secret: added.into_inner().secret,
        license_server: SELF_ADDRESS.to_owned(),
    };
    EnterpriseClient::new(context.channel()).activate(request).await.map(drop)
}
