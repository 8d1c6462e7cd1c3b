//! `muster receiver …`: receivers of notifications about the fleet.

pub(crate) mod credentials;
mod format;
mod pause;
mod review;
mod set;
mod settings;

use clap::{Args, Subcommand};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ListReceiversRequest, ListReceiversResponse, RemoveReceiverRequest, RetryDeliveriesRequest,
    TestReceiverRequest,
};
use muster_views::urgency;
use serde::Serialize;

use self::pause::Switch;
use self::review::Review;
pub(crate) use self::set::{Create, Update};
use crate::arguments::confirm::ConfirmOptions;
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, request_failure};
use crate::cluster::no_match;
use crate::output::{self, Failure};
pub(crate) use muster_views::receiver::{REMOVAL_NOTE, ReceiverKind, Severity};

/// Manage the receivers of notifications.
#[derive(Debug, Subcommand)]
pub(crate) enum Receiver {
    /// List the receivers with their last results and failed deliveries.
    List(ListOptions),
    /// Print the settings of a receiver, its last results and its failed deliveries.
    Describe(Named),
    /// Add a receiver. It gets the open incidents, and all further ones. For a webhook, the secret that
    /// signs its requests is printed once.
    #[command(override_usage = "muster receiver create [OPTIONS] <KIND> <NAME> [URL]...")]
    Create(Box<Create>),
    /// Change the given settings of a receiver, and keep the others. An empty value clears a filter.
    ///
    /// With a new URL, recipient or credential, the receiver gets its open incidents again.
    Update(Box<Update>),
    /// Send nothing to a receiver until it is resumed. It keeps its settings.
    Pause(Named),
    /// End a pause. The receiver gets the open incidents, and the updates of those that it knew before.
    Resume(Named),
    /// Delete a receiver.
    Delete(Delete),
    /// Send a sample now and print the result.
    Test(Named),
    /// Send all failed deliveries again, and enable the receiver if it was disabled.
    Retry(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Its name.
    name: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Its name.
    name: String,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Receiver, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Receiver::List(options) => list(&options, invocation).await,
        Receiver::Describe(command) => command.describe(invocation).await,
        Receiver::Create(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("clusterAdmin"))
        }
        Receiver::Update(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("clusterAdmin"))
        }
        Receiver::Delete(command) => {
            command.run(invocation).await.map_err(|it| it.of_change_by("clusterAdmin"))
        }
        Receiver::Pause(command) => Box::pin(Switch::Pause.run(command, invocation)).await,
        Receiver::Resume(command) => Box::pin(Switch::Resume.run(command, invocation)).await,
        Receiver::Test(command) => command.test(invocation).await,
        Receiver::Retry(command) => command.retry(invocation).await,
    }
}

async fn fetch(server: &Server) -> Result<ListReceiversResponse, Failure> {
    let response = server.call(server.notification().list(ListReceiversRequest {})).await;
    response.map_err(|status| request_failure(server, "cannot list the receivers of", &status))
}

fn names(found: &ListReceiversResponse) -> impl Iterator<Item = &String> {
    found.receivers.iter().filter_map(|status| Some(&status.receiver.as_ref()?.name))
}

fn unknown(name: &str, found: &ListReceiversResponse) -> Failure {
    no_match::unknown_name(
        Failure::new(format!("there is no receiver {name:?}")),
        "receiver",
        name,
        names(found),
    )
}

async fn list(options: &ListOptions, invocation: &Invocation) -> Result<(), Failure> {
    let mut found = fetch(&options.connect(invocation).await?).await?;
    let json = output::to_json(format::receivers_json(&found));
    let names = names(&found).cloned().collect();
    found.receivers.sort_by_key(urgency::of_receiver);
    options.print(Listing {
        names,
        text: format::receivers_text(&found),
        rows: format::receiver_rows(&found),
        json,
    })
}

#[derive(Serialize)]
struct RemovedJson<'a> {
    name: &'a str,
}

impl Delete {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let request = RemoveReceiverRequest { name: self.name.clone() };
        let review = Review {
            verb: "remove",
            name: &self.name,
            note: Some(REMOVAL_NOTE),
            step: Step::RemoveReceiver(request.clone()),
        };
        if !review.run(&server, &self.options).await? {
            return Ok(());
        }

        let response = server.call(server.notification().remove(request)).await;
        let open = response
            .map_err(|status| request_failure(&server, "cannot remove the receiver from", &status))?
            .open_incidents;
        if open > 0 {
            output::write_stderr_line(&format!(
                "warning: the receiver will not be notified when its open incidents ({open}) are \
                 resolved: close them manually in the receiving service"
            ));
        }

        self.options.remote.output.print(
            || format!("receiver {} is removed\n", self.name),
            || RemovedJson { name: &self.name },
        )
    }
}

#[derive(Serialize)]
struct RetriedJson {
    deliveries: u64,
}

impl Named {
    async fn describe(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut found = fetch(&self.remote.connect(invocation).await?).await?;
        let name = self.name.as_str();
        if !names(&found).any(|known| known == name) {
            return Err(unknown(name, &found));
        }
        found.receivers.retain(|it| it.receiver.as_ref().is_some_and(|it| it.name == name));
        self.remote
            .output
            .print(|| format::receivers_text(&found), || format::receivers_json(&found))
    }

    async fn test(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = TestReceiverRequest { name: self.name.clone() };
        let response = server.call(server.notification().test(request)).await;
        let attempts = response
            .map_err(|status| request_failure(&server, "cannot test the receiver at", &status))?
            .attempts;
        self.remote
            .output
            .print(|| format::attempts_text(&attempts), || format::attempts_json(&attempts))?;
        let name = self.name.as_str();
        let all = attempts.len();
        match attempts.iter().filter(|attempt| !attempt.error.is_empty()).count() {
            0 => Ok(()),
            failed if failed < all => Err(Failure::new(format!(
                "the receiver {name} got the test notification, but {failed} of its {all} URLs \
                 failed"
            ))),
            _ => Err(Failure::new(format!(
                "the receiver {name} did not accept the test notification"
            ))),
        }
    }

    async fn retry(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = RetryDeliveriesRequest { name: self.name.clone() };
        let response = server.call(server.notification().retry(request)).await;
        let deliveries = response
            .map_err(|status| request_failure(&server, "cannot retry the deliveries of", &status))?
            .deliveries;
        self.remote.output.print(
            || {
                format!(
                    "{} is enabled; queued events and {deliveries} failed deliveries are sent \
                     now\n",
                    self.name
                )
            },
            || RetriedJson { deliveries },
        )
    }
}
