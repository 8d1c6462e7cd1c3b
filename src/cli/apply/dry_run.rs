//! Lets the server try the requests of a plan together, which finds denials and the effects.

use muster_base::net::error_reason::ErrorReason;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{ClusterFilter, Effects, PlanRequest, PlanStep};
use muster_views::effects::EffectSum;
use prost::Message as _;
use tonic::Status;

use super::document::{Document, Section};
use super::kinds::Kind;
use super::plan::{Change, Plan, is_about_the_entry};
use super::problem::{Problems, SourceLocation};
use super::request::{Request, attributes, batches};
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::output::{self, Failure};

/// The changes of clusters in one request. With the other steps, it must fit the limit without auth.
const CLUSTERS_BYTES_TARGET: usize = 24 << 10;

/// Each request has the changes of a range of clusters, and all other steps.
pub(super) async fn effects(
    server: &Server,
    document: &Document,
    plan: &Plan,
    problems: &mut Problems,
) -> Result<Effects, Failure> {
    let is_cluster = |change: &&Change| attributes(change).is_some();
    let mut clusters = plan.changes.iter().filter(is_cluster).filter_map(step).peekable();
    let others: Vec<_> =
        plan.changes.iter().filter(|change| !is_cluster(change)).filter_map(step).collect();

    let mut sum = EffectSum::default();
    let mut after_id = String::new();
    let mut has_more = clusters.peek().is_some() || !others.is_empty();
    if !has_more {
        return Ok(Effects { warnings: standing_warnings(server).await, ..Effects::default() });
    }
    let mut warnings: Option<Vec<String>> = None;
    while has_more {
        let mut part: Vec<_> = plan.preparation.iter().filter_map(step).collect();
        let mut bytes = 0;
        while let Some((change, step)) = clusters.next_if(|_| bytes < CLUSTERS_BYTES_TARGET) {
            bytes += step.encoded_len();
            part.push((change, step));
        }
        has_more = clusters.peek().is_some();

        let last_id = match part.last() {
            Some((change, _)) if has_more => change.name.clone(),
            _ => String::new(),
        };
        let (changes, steps): (Vec<_>, _) = part.into_iter().chain(others.iter().cloned()).unzip();
        let request = PlanRequest {
            steps,
            after_id: std::mem::replace(&mut after_id, last_id.clone()),
            last_id,
            all_warnings: true,
        };

        let response = match server.call(server.management().plan(request)).await {
            Ok(response) => response,
            Err(status) if is_too_large(&status) => {
                output::write_stderr_line(
                    "warning: the server cannot compute the effects on access and alerts, so none \
                     are shown, and a permission error may occur after some changes have been applied",
                );
                check_clusters(server, document, plan, problems).await?;
                return Ok(Effects::default());
            }
            Err(status) => return Err(check_failure(server, &status)),
        };

        for failure in response.failures {
            let change = usize::try_from(failure.step).ok().and_then(|step| changes.get(step));
            let status = Status::new(failure.code.into(), failure.message);
            let Some(change) = change else { return Err(check_failure(server, &status)) };
            add_problem(server, document, change, status, problems)?;
        }
        // The labels in one request can close a gap that the other requests still see.
        let effects = response.effects.unwrap_or_default();
        warnings
            .get_or_insert_with(|| effects.warnings.clone())
            .retain(|it| effects.warnings.contains(it));
        sum.add_all(effects);
    }
    Ok(Effects { warnings: warnings.unwrap_or_default(), ..sum.into_effects() })
}

/// A plan without changes needs no dry run, so a caller who may not make one merely gets no warnings.
async fn standing_warnings(server: &Server) -> Vec<String> {
    let request = PlanRequest { all_warnings: true, ..PlanRequest::default() };
    let response = server.call(server.management().plan(request)).await.unwrap_or_default();
    response.effects.unwrap_or_default().warnings
}

/// Tries each distinct change of clusters alone.
async fn check_clusters(
    server: &Server,
    document: &Document,
    plan: &Plan,
    problems: &mut Problems,
) -> Result<(), Failure> {
    for (change, step) in batches(&plan.changes).iter().filter_map(|batch| step(batch.first()?)) {
        let Some(Step::SetAttributes(mut request)) = step.request else { continue };
        request.dry_run = true;
        let Err(status) = Box::pin(server.call(server.fleet().set_attributes(request))).await
        else {
            continue;
        };
        if !is_about_the_entry(&status) {
            return Err(check_failure(server, &status));
        }
        add_problem(server, document, change, status, problems)?;
    }
    Ok(())
}

/// Reports a rejected change at its location in the files. Fails if the files do not define it.
fn add_problem(
    server: &Server,
    document: &Document,
    change: &Change,
    status: Status,
    problems: &mut Problems,
) -> Result<(), Failure> {
    let Some(location) = location(document, change) else {
        return Err(check_failure(server, &status));
    };
    problems.add_at(location, &format!("{} {}", change.kind, change.name), &status.into());
    Ok(())
}

fn check_failure(server: &Server, status: &Status) -> Failure {
    request_failure(server, "cannot check the changes at", status)
}

fn is_too_large(status: &Status) -> bool {
    ErrorReason::of(status) == Some(ErrorReason::RequestTooLarge)
}

fn step(change: &Change) -> Option<(&Change, PlanStep)> {
    let request = match change.requests.first().cloned() {
        Some(Request::SetAttributes(mut request)) => {
            request.filter =
                Some(ClusterFilter { ids: vec![change.name.clone()], ..ClusterFilter::default() });
            Step::SetAttributes(request)
        }
        Some(Request::SetPolicy(request)) => Step::SetPolicy(request),
        Some(Request::RemovePolicy(request)) => Step::RemovePolicy(request),
        Some(Request::StartMaintenance(request)) => Step::StartMaintenance(request),
        Some(Request::EndMaintenance(request)) => Step::EndMaintenance(request),
        Some(Request::ConfirmPolicies(request)) => Step::ConfirmPolicies(request),
        Some(Request::SetReceiver(request)) => Step::SetReceiver(request),
        Some(Request::RemoveReceiver(request)) => Step::RemoveReceiver(request),
        _ => return None,
    };
    Some((change, PlanStep { request: Some(request) }))
}

fn location<'a>(document: &'a Document, change: &Change) -> Option<&'a SourceLocation> {
    fn find<'a, K: Kind>(
        section: Option<&'a Section<K>>,
        change: &Change,
    ) -> Option<&'a SourceLocation> {
        if change.kind != K::NOUN {
            return None;
        }
        let Section(entries) = section?;
        entries.get(&change.name).map(|(_, location)| location)
    }
    find(document.clusters.as_ref(), change)
        .or_else(|| find(document.policies.as_ref(), change))
        .or_else(|| find(document.receivers.as_ref(), change))
        .or_else(|| find(document.maintenance.as_ref(), change))
}
