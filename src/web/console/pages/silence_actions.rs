//! Extending and ending a silence.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    EndMaintenanceRequest, MaintenanceWindow, SetAttributesRequest, StartMaintenanceRequest,
    SummaryRequest,
};
use prost_types::Timestamp;
use tonic::Status;

use super::cluster_actions::{change, of_cluster};
use super::silence_form::{DURATIONS, later};
use super::silences::PATH;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::request_context::RequestContext;
use crate::console::text::Time;

const END_EFFECT: &str = "Receivers are notified of problems again, including those that exist now, \
                          unless another silence covers the cluster.";

pub(in crate::console) async fn extend(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    let fleet = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let found = if cluster.is_empty() {
        fleet.maintenance.into_iter().find(|window| window.name == context.get("name"))
    } else {
        fleet.cluster_maintenance.into_iter().find(|window| window.clusters == [cluster])
    };
    let running = found.filter(|window| !window.waiting && window.schedule.is_empty());
    let stored = running
        .ok_or_else(|| Status::not_found("this silence is not running, or has a schedule"))?;
    let MaintenanceWindow { name, reason, end, version, .. } = stored.clone();

    let form =
        Form::new(context, &format!("Extend the silence {name}"), muster("silence list"), PATH)
            .effect(format!("The silence currently ends at {}.", Time::exact(end).text()))
            .field(Field::new("seconds", "Further time", "3600").options(&DURATIONS).required());
    let end = end.map(|end| later(end, context.get("seconds").parse().unwrap_or(0)));
    let notice = format!("The silence {name} lasts until {}.", Time::exact(end).text());

    if !cluster.is_empty() {
        let request = SetAttributesRequest {
            maintenance_until: end,
            maintenance_name: name,
            maintenance_reason: reason,
            ..SetAttributesRequest::default()
        };
        return change(context, form, "Extend", of_cluster(cluster, Ok(request)), &notice).await;
    }
    let window = MaintenanceWindow { end, ..stored };
    let request = StartMaintenanceRequest {
        window: Some(window),
        dry_run: false,
        start_at: None,
        if_version: version,
    };
    form.run("Extend", async { context.fleet().start_maintenance(request).await.map(|_| notice) })
        .await
}

async fn end_for_cluster(context: &RequestContext, cluster: &str) -> Outcome {
    let command = muster("silence end").flag("--cluster", cluster);
    let form = Form::new(context, &format!("End the silence of {cluster}"), command, PATH)
        .effect(END_EFFECT);
    let request = SetAttributesRequest {
        maintenance_until: Some(Timestamp::default()),
        ..SetAttributesRequest::default()
    };
    let notice = format!("The silence of {cluster} has ended.");
    change(context, form, "End the silence", of_cluster(cluster, Ok(request)), &notice).await
}

pub(in crate::console) async fn end(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    if !cluster.is_empty() {
        return end_for_cluster(context, cluster).await;
    }

    let name = context.get("name");
    let delete_schedule = !context.get("delete").is_empty();
    let request = EndMaintenanceRequest { name: name.to_owned(), delete_schedule };
    let (words, schedule) = if delete_schedule {
        ("silence delete", "The schedule is deleted, so the silence does not start again.")
    } else {
        ("silence end", "A recurring silence starts again at its next scheduled time.")
    };
    Form::new(context, &format!("End the silence {name}"), muster(words).argument(name), PATH)
        .effect(END_EFFECT)
        .effect(schedule)
        .planned(Ok(Step::EndMaintenance(request.clone())))
        .run("End the silence", async {
            let recurs = context.fleet().end_maintenance(request).await?.into_inner().recurs;
            Ok(format!(
                "The silence {name} has ended{}.",
                if recurs { " until its next start" } else { "" }
            ))
        })
        .await
}
