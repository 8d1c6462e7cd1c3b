//! `muster receiver pause` and `muster receiver resume`.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{NotificationReceiver, SetReceiverRequest};
use serde::Serialize;

use super::{Named, fetch, unknown};
use crate::client::connect::Invocation;
use crate::client::remote::request_failure;
use crate::cluster::effects::{self, Consent};
use crate::output::Failure;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Switch {
    Pause,
    Resume,
}

#[derive(Serialize)]
struct SwitchedJson<'a> {
    name: &'a str,
    paused: bool,
}

impl Switch {
    pub(super) async fn run(self, command: Named, invocation: &Invocation) -> Result<(), Failure> {
        let name = command.name.as_str();
        let server = command.remote.connect(invocation).await?;
        let all = fetch(&server).await?;
        let mut stored =
            all.receivers.iter().filter_map(|it| Some((it.receiver.as_ref()?, &it.version)));
        let (stored, version) =
            stored.find(|(it, _)| it.name == name).ok_or_else(|| unknown(name, &all))?;

        let paused = self == Switch::Pause;
        if stored.paused != paused {
            let request = SetReceiverRequest {
                receiver: Some(NotificationReceiver { paused, ..stored.clone() }),
                replace: true,
                if_version: version.clone(),
                ..SetReceiverRequest::default()
            };
            let step = Step::SetReceiver(request.clone());
            effects::require_consent(&server, step, Consent::yes(false)).await?;
            let response = server.call(server.notification().set(request)).await;
            response.map_err(|status| {
                request_failure(&server, "cannot change the receiver at", &status)
                    .of_change_by("clusterAdmin")
            })?;
        }

        let text = match self {
            Switch::Pause => {
                format!("receiver {name} is paused: resume it with muster receiver resume {name}\n")
            }
            Switch::Resume if stored.paused => format!("receiver {name} is resumed\n"),
            Switch::Resume => format!("receiver {name} was not paused\n"),
        };
        command.remote.output.print(|| text, || SwitchedJson { name, paused })
    }
}
