//! The receivers of notifications, with the state of their deliveries.

use askama::Template;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ListReceiversRequest, NotificationReceiver, NotificationReceiverKind as Kind, ReceiverStatus,
    RemoveReceiverRequest, RetryDeliveriesRequest, TestReceiverRequest,
};
use muster_state::rpcs;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::urgency;
use tonic::Status;

use super::Link;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, count, count_of, number, sentence};

pub(super) const PATH: &str = "/console/notifications";
const ROWS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "console/notifications.html")]
struct Notifications<'a> {
    frame: Frame<'a>,
    rows: Vec<Row>,
    summary: String,
}

struct Row {
    name: String,
    kind: &'static str,
    state: Badge,
    error: String,
    warnings: Vec<String>,
    clusters: String,
    is_declared: bool,
    scope: String,
    waiting: String,
    last_attempt: Time,
    actions: Vec<Link>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let response = NotificationClient::new(context.channel()).list(ListReceiversRequest {}).await?;
    let mut receivers = response.into_inner().receivers;
    receivers.sort_by_key(urgency::of_receiver);
    let total = count_of(&receivers, "receiver");
    let mut rows: Vec<Row> = receivers.iter().map(|status| Row::new(context, status)).collect();
    rows.truncate(ROWS_MAX);
    Ok(context.show(&Notifications {
        frame: context.frame("Receivers", muster("receiver list")),
        summary: if rows.len() < receivers.len() {
            format!("{ROWS_MAX} of {total}")
        } else {
            total
        },
        rows,
    }))
}

/// The receiver that the URL names.
pub(super) async fn find(context: &RequestContext) -> Result<ReceiverStatus, Status> {
    let response = NotificationClient::new(context.channel()).list(ListReceiversRequest {}).await?;
    let is_named = |status: &ReceiverStatus| {
        status.receiver.as_ref().is_some_and(|receiver| receiver.name == context.get("name"))
    };
    let found = response.into_inner().receivers.into_iter().find(is_named);
    found.ok_or_else(|| Status::not_found("this receiver does not exist"))
}

impl Row {
    fn new(context: &RequestContext, status: &ReceiverStatus) -> Row {
        let receiver = status.receiver.clone().unwrap_or_default();
        let (state, error) = state_and_error(status);

        let link = |text: &'static str, rpc: rpcs::Rpc| {
            let url = url(&format!("{PATH}/{}", text.to_lowercase()), &[("name", &receiver.name)]);
            context.may(rpc).then_some(Link { text, url })
        };
        let has_retry = status.disabled || status.queue > 0 || !status.failed.is_empty();
        let retry = if has_retry && !error.is_empty() {
            link("Retry", rpcs::NOTIFICATION_RETRY)
        } else {
            None
        };
        let actions = [
            link("Test", rpcs::NOTIFICATION_TEST),
            retry,
            link(if receiver.paused { "Resume" } else { "Pause" }, rpcs::NOTIFICATION_SET),
            link("Edit", rpcs::NOTIFICATION_SET),
            link("Remove", rpcs::NOTIFICATION_REMOVE),
        ];

        let attempt_times = status.attempts.iter().filter_map(|attempt| attempt.time);
        let last = attempt_times.max_by_key(|time| time.seconds);
        Row {
            name: receiver.name.clone(),
            kind: kind_name(receiver.kind()),
            state,
            error: sentence(error),
            warnings: status.warnings.iter().map(|it| sentence(it)).collect(),
            clusters: status.clusters.map_or_default(|it| count(it, "cluster")),
            is_declared: status.declared,
            scope: scope(&receiver),
            waiting: number(
                status.queue.saturating_add(u64::try_from(status.failed.len()).unwrap_or_default()),
            ),
            last_attempt: context.relative(last),
            actions: actions.into_iter().flatten().collect(),
        }
    }
}

fn state_and_error(status: &ReceiverStatus) -> (Badge, &str) {
    if status.receiver.as_ref().is_some_and(|receiver| receiver.paused) {
        return (Badge::new(Tone::Idle, "Paused"), "");
    }
    if status.disabled {
        return (Badge::new(Tone::Bad, "Disabled"), "The receiver responded with status 410.");
    }
    if status.credentials.iter().any(|name| name == "unreadable") {
        return (
            Badge::new(Tone::Bad, "Failing"),
            "This replica cannot decrypt the receiver's credentials.",
        );
    }

    let attempt_errors = status.attempts.iter().map(|attempt| &attempt.error);
    let mut errors = attempt_errors.chain(status.failed.iter().map(|failed| &failed.error));
    match errors.find(|error| !error.is_empty()) {
        Some(error) => (Badge::new(Tone::Bad, "Failing"), error.as_str()),
        None if !status.warnings.is_empty() => (Badge::new(Tone::Warn, "Check its clusters"), ""),
        None if status.attempts.is_empty() => (Badge::new(Tone::Idle, "No notification yet"), ""),
        None => (Badge::new(Tone::Good, "Working"), ""),
    }
}

pub(super) fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Alertmanager => "Alertmanager",
        Kind::Webhook => "Webhook",
        Kind::Slack => "Slack",
        Kind::Teams => "Teams",
        Kind::Pagerduty => "PagerDuty",
        Kind::Email => "E-mail",
        Kind::Watchdog => "Watchdog",
        Kind::Unspecified => "Unknown",
    }
}

/// What the receiver gets.
fn scope(receiver: &NotificationReceiver) -> String {
    let mut parts = vec![match receiver.min_severity.as_str() {
        _ if receiver.kind() == Kind::Watchdog => "A regular signal that Muster is running",
        "critical" => "Critical incidents",
        "warning" => "Warnings and critical incidents",
        _ => "All incidents",
    }];
    let regions = receiver.regions.join(", ");
    let ClusterChoice { ids, labels } = ClusterChoice::of(&receiver.selector);
    let ids = ids.join(", ");
    let labels_word = if ids.is_empty() { "of clusters with the label" } else { "with the label" };
    for (word, value) in [("in", regions.as_str()), ("of", &ids), (labels_word, &labels)] {
        if !value.is_empty() {
            parts.extend([word, value]);
        }
    }
    parts.join(" ")
}

pub(in crate::console) async fn test(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    Form::new(context, &format!("Test {name}"), muster("receiver test").argument(name), PATH)
        .effect(
            "This replica sends a sample to the receiver now. The sample may alert the receiver's \
             recipients.",
        )
        .run("Send a sample", async {
            let request = TestReceiverRequest { name: name.to_owned() };
            let response =
                NotificationClient::new(context.channel()).test(request).await?.into_inner();
            match response.attempts.iter().find(|attempt| !attempt.error.is_empty()) {
                None => Ok(format!("{name} has accepted the sample.")),
                Some(attempt) => Err(Status::failed_precondition(format!(
                    "the test of {} failed: {}",
                    attempt.url, attempt.error
                ))),
            }
        })
        .await
}

pub(in crate::console) async fn retry(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    Form::new(context, &format!("Retry {name}"), muster("receiver retry").argument(name), PATH)
        .effect(
            "All failed notifications are sent again, and the receiver is enabled if it was \
             disabled.",
        )
        .run("Retry", async {
            let request = RetryDeliveriesRequest { name: name.to_owned() };
            let response =
                NotificationClient::new(context.channel()).retry(request).await?.into_inner();
            Ok(format!(
                "Muster sends {} to {name} again.",
                count(response.deliveries, "notification")
            ))
        })
        .await
}

pub(in crate::console) async fn remove(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let request = RemoveReceiverRequest { name: name.to_owned() };
    Form::new(context, &format!("Remove {name}"), muster("receiver delete").argument(name), PATH)
        .effect(
            "The receiver gets no further notifications, not even when open incidents are \
             resolved. Its settings and credentials are deleted.",
        )
        .confirm_name(name)
        .planned(Ok(Step::RemoveReceiver(request.clone())))
        .run("Remove the receiver", async {
            let response =
                NotificationClient::new(context.channel()).remove(request).await?.into_inner();
            Ok(match response.open_incidents {
                0 => format!("{name} is removed."),
                open => format!(
                    "{name} is removed. The receiver will not be notified of the resolution of {}.",
                    count(open, "open incident")
                ),
            })
        })
        .await
}
