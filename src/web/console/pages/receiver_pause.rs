//! Pausing and resuming a receiver.

use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{NotificationReceiver, SetReceiverRequest};

use super::notifications::{PATH, find};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::problem::present;
use crate::console::request_context::RequestContext;

struct Switch {
    verb: &'static str,
    button: &'static str,
    effect: &'static str,
    result: &'static str,
    is_pause: bool,
}

const PAUSE: Switch = Switch {
    verb: "Pause",
    button: "Pause the receiver",
    effect: "The receiver gets nothing until it is resumed, not even resolutions or the pings of a \
             watchdog. It keeps its settings.",
    result: "is paused",
    is_pause: true,
};

const RESUME: Switch = Switch {
    verb: "Resume",
    button: "Resume the receiver",
    effect: "The receiver gets the open incidents, and the updates of those that it knew before.",
    result: "is active",
    is_pause: false,
};

pub(in crate::console) async fn pause(context: &RequestContext) -> Outcome {
    Box::pin(switch(context, &PAUSE)).await
}

pub(in crate::console) async fn resume(context: &RequestContext) -> Outcome {
    Box::pin(switch(context, &RESUME)).await
}

async fn switch(context: &RequestContext, switch: &Switch) -> Outcome {
    let name = context.get("name");
    let status = find(context).await?;
    let stored = present(status.receiver)?;
    if stored.paused == switch.is_pause {
        return Ok(context.done(PATH, &format!("{name} {} already.", switch.result)));
    }

    let request = SetReceiverRequest {
        receiver: Some(NotificationReceiver { paused: switch.is_pause, ..stored }),
        replace: true,
        if_version: context.get("version").to_owned(),
        ..SetReceiverRequest::default()
    };
    let command = muster(&format!("receiver {}", switch.verb.to_lowercase())).argument(name);
    Form::new(context, &format!("{} {name}", switch.verb), command, PATH)
        .effect(switch.effect)
        .field(Field::hidden("version", &status.version))
        .planned(Ok(Step::SetReceiver(request.clone())))
        .run(switch.button, async {
            NotificationClient::new(context.channel()).set(request).await?;
            Ok(format!("{name} {}.", switch.result))
        })
        .await
}
