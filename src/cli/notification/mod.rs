//! `muster notification …`: receivers of notifications about the fleet.

pub(crate) mod credentials;
mod format;
mod review;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ListReceiversRequest, ListRequest, NotificationReceiver, NotificationReceiverKind,
    RemoveReceiverRequest, RetryDeliveriesRequest, SetReceiverRequest, SetReceiverResponse,
    TestReceiverRequest,
};
use muster_text::{file_name, go_duration};
use muster_views::urgency;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::credentials::CredentialFlags;
use self::review::Review;
use super::output::{self, Failure};
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};
use crate::fleet::no_match;

pub(crate) const REMOVAL_NOTE: &str =
    "it receives no more notifications, not even when open incidents are resolved";
const REPLACEMENT_NOTE: &str =
    "all settings are replaced; a destination that is left out receives no more notifications";

const KINDS_WITH_URL: [(&str, &str); 6] = [
    ("kind", "webhook"),
    ("kind", "alertmanager"),
    ("kind", "slack"),
    ("kind", "teams"),
    ("kind", "email"),
    ("kind", "watchdog"),
];

/// Manage the receivers of notifications about the fleet.
#[derive(Debug, Subcommand)]
pub(crate) enum Notification {
    /// Add a receiver. It gets the open incidents, and all further ones. For a webhook, the secret that
    /// signs its requests is printed once.
    Add(Box<Add>),
    /// List the receivers with their last results and failed deliveries.
    List(Remote),
    /// Print the settings of a receiver, its last results and its failed deliveries.
    Describe(Named),
    /// Send a sample now and print the result.
    Test(Named),
    /// Remove a receiver.
    Remove(Remove),
    /// Send all failed deliveries again, and enable the receiver if it was disabled.
    Retry(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Kind of the receiver.
    kind: ReceiverKind,
    /// Letters, digits, `-`, `_` and `.`.
    name: String,
    /// One URL; for an Alertmanager, those of all replicas, such as `http://alerts.example:9093`. For
    /// `email`: `smtp://HOST:587` with STARTTLS, or `smtps://HOST:465`. Optional for `pagerduty`. A path
    /// or query is never shown again. With `--replace`, a URL as `list` shows it means the stored one.
    #[arg(value_name = "URL", required_if_eq_any = KINDS_WITH_URL)]
    urls: Vec<String>,
    /// Only incidents with at least this severity. A receiver that was notified of an incident is
    /// always notified of its resolution.
    #[arg(long, value_name = "SEVERITY", default_value = "info")]
    min_severity: Severity,
    /// Only notifications about these regions, and about the whole fleet.
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    region: Vec<String>,
    /// Only incidents with these labels, in Kubernetes syntax: `team=data,env in (prod, test),!old`.
    /// The keys `region` and `tier` are the attributes.
    #[arg(short = 'l', long, default_value = "", hide_default_value = true)]
    selector: String,
    /// Time between reminders of critical incidents that are not acknowledged; `0` = none. By default
    /// `1h` for `slack`, `teams` and `email`, and none for `webhook`.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    remind: Option<Duration>,
    /// For `watchdog`: time between pings. By default `1m`.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    every: Option<Duration>,
    /// For `email`: address of the sender.
    #[arg(long, value_name = "ADDRESS", required_if_eq("kind", "email"))]
    from: Option<String>,
    /// For `email`: address of a recipient. Can be repeated.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', required_if_eq("kind", "email"))]
    to: Vec<String>,
    #[command(flatten)]
    credentials: CredentialFlags,
    /// File with the secret of a webhook: `whsec_` and the base64 of 24 to 64 bytes. By default, the
    /// server generates it.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Replace all settings of an existing receiver. Its secret and its credentials stay, unless new ones
    /// are given. With a new URL, recipient or credential, it gets its open incidents again.
    #[arg(long)]
    replace: bool,
    /// With `--replace`: generate a new secret, too. For 7 days, requests are also signed with the
    /// previous one.
    #[arg(long, requires = "replace", conflicts_with = "secret_file")]
    new_secret: bool,
    /// With `--replace`: remove the stored credentials and headers that are not given again.
    #[arg(long, requires = "replace")]
    reset_credentials: bool,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the receiver.
    name: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Name of the receiver.
    name: String,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ReceiverKind {
    /// Gets each event as a signed HTTP request.
    Webhook,
    /// Gets all active alerts every minute.
    Alertmanager,
    /// An incoming webhook of Slack.
    Slack,
    /// A webhook of a workflow in Microsoft Teams.
    Teams,
    /// Triggers, acknowledges and resolves alerts with the Events API v2.
    Pagerduty,
    /// Sends e-mail through a mail server.
    Email,
    /// Gets only a periodic ping, so that another system notices when Muster is down.
    Watchdog,
}

impl ReceiverKind {
    pub(crate) fn to_message(self) -> NotificationReceiverKind {
        match self {
            ReceiverKind::Webhook => NotificationReceiverKind::Webhook,
            ReceiverKind::Alertmanager => NotificationReceiverKind::Alertmanager,
            ReceiverKind::Slack => NotificationReceiverKind::Slack,
            ReceiverKind::Teams => NotificationReceiverKind::Teams,
            ReceiverKind::Pagerduty => NotificationReceiverKind::Pagerduty,
            ReceiverKind::Email => NotificationReceiverKind::Email,
            ReceiverKind::Watchdog => NotificationReceiverKind::Watchdog,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Info,
    Warning,
    Critical,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

pub(crate) async fn run(command: Notification, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Notification::Add(command) => command.run(invocation).await,
        Notification::List(remote) => list(None, &remote, invocation).await,
        Notification::Describe(it) => list(Some(&it.name), &it.remote, invocation).await,
        Notification::Test(command) => command.test(invocation).await,
        Notification::Remove(command) => command.run(invocation).await,
        Notification::Retry(command) => command.retry(invocation).await,
    }
}

impl Add {
    /// The secret of `--secret-file`, or an empty string.
    fn secret(&self) -> Result<String, Failure> {
        let Some(path) = &self.secret_file else { return Ok(String::new()) };
        let text = muster_text::read(path).map_err(|error| {
            Failure::new(format!("cannot read the secret in {}", file_name(path))).caused_by(&error)
        })?;
        Ok(text.trim().to_owned())
    }

    /// The value of `--remind` or `--every`, whichever this kind has.
    fn repeat(&self) -> Result<Option<prost_types::Duration>, Failure> {
        let (repeat, other, problem) = if self.kind == ReceiverKind::Watchdog {
            (self.every, self.remind, "--remind does not apply to a watchdog: use --every")
        } else {
            (self.remind, self.every, "--every is only for a watchdog: use --remind")
        };
        if other.is_some() {
            return Err(Failure::new(problem));
        }
        Ok(repeat.and_then(|it| it.try_into().ok()))
    }

    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let repeat = self.repeat()?;
        let secret = self.secret()?;
        let credentials = self.credentials.read()?;
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let request = SetReceiverRequest {
            if_version: String::new(),
            receiver: Some(NotificationReceiver {
                name: self.name.clone(),
                kind: self.kind.to_message().into(),
                urls: self.urls,
                min_severity: self.min_severity.name().to_owned(),
                regions: self.region.clone(),
                selector: self.selector.clone(),
                repeat,
                email_from: self.from.unwrap_or_default(),
                email_to: self.to,
            }),
            secret,
            new_secret: self.new_secret,
            replace: self.replace,
            credentials: Some(credentials),
            reset_credentials: self.reset_credentials,
        };

        no_match::warn_of_selector(&server, &self.selector).await;
        let review = Review {
            verb: "set",
            name: &self.name,
            note: self.replace.then_some(REPLACEMENT_NOTE),
            step: Step::SetReceiver(request.clone()),
        };
        if !review.run(&server, &self.options).await? {
            return Ok(());
        }

        let response = server.call(server.notification().set(request)).await;
        let SetReceiverResponse { secret, open_incidents } = response
            .map_err(|status| request_failure(&server, "cannot add the receiver to", &status))?;
        if open_incidents > 0 {
            output::write_stderr_line(&format!(
                "warning: open incidents are sent again ({open_incidents}). If the destination \
                 has changed, close them at the previous one, which is not notified when they are \
                 resolved"
            ));
        }
        warn_of_unknown_regions(&server, &self.region).await;
        print_added(&self.name, &secret, self.options.remote.output)
    }
}

/// `secret` is empty if the server has returned none.
fn print_added(name: &str, secret: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => {
            let secret = (!secret.is_empty()).then_some(secret);
            output::secret(&format!("{:#}\n", json!({ "name": name, "secret": secret })))
        }
        Format::Table if secret.is_empty() => output::data(&format!(
            "receiver {name} is set: test it with muster receiver test {name}\n"
        )),
        Format::Table => {
            output::write_stderr_line(&format!(
                "receiver {name} is set. This secret signs its requests and is not shown again:"
            ));
            output::secret(&format!("{secret}\n"))
        }
    }
}

impl Remove {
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
            || json!({ "name": self.name }),
        )
    }
}

/// A misspelled region would hide all incidents of the intended one from the receiver.
async fn warn_of_unknown_regions(server: &Server, regions: &[String]) {
    if regions.is_empty() {
        return;
    }
    let request = ListRequest { page_size: 1, ..ListRequest::default() };
    // The receiver is set, and its secret must be printed even if this fails.
    let Ok(fleet) = server.call(server.fleet().list(request)).await else { return };
    for region in regions {
        if !fleet.counts.iter().any(|count| count.region == *region) {
            output::write_stderr_line(&format!(
                "warning: no cluster has the region {region:?}: compare it with muster cluster list"
            ));
        }
    }
}

async fn list(only: Option<&str>, remote: &Remote, invocation: &Invocation) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let response = server.call(server.notification().list(ListReceiversRequest {})).await;
    let mut found = response
        .map_err(|status| request_failure(&server, "cannot list the receivers of", &status))?;

    if let Some(name) = only {
        let names = found.receivers.iter().filter_map(|it| Some(&it.receiver.as_ref()?.name));
        if !names.clone().any(|it| it == name) {
            let failure = Failure::new(format!("there is no receiver {name:?}"));
            return Err(no_match::unknown_name(failure, "receiver", name, names));
        }
        found.receivers.retain(|it| it.receiver.as_ref().is_some_and(|it| it.name == name));
    }
    remote.output.print(
        || {
            let mut found = found.clone();
            found.receivers.sort_by_key(urgency::of_receiver);
            format::receivers_text(&found)
        },
        || format::receivers_json(&found),
    )
}

impl Named {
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
        let name = &self.name;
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
            || json!({ "deliveries": deliveries }),
        )
    }
}
