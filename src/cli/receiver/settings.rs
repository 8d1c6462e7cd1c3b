//! The flags that `receiver create` and `receiver update` share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use muster_proto::v1::{NotificationReceiver, NotificationReceiverKind, SetReceiverRequest};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_text::{file_name, go_duration};

use super::Severity;
use super::credentials::CredentialFlags;
use crate::arguments::labels::{self, LabelFlag, TierFlag};
use crate::client::connect::Invocation;
use crate::client::remote::Remote;
use crate::cluster::ids::split_ids;
use crate::output::Failure;

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Only incidents with at least this severity. A receiver that was notified of an incident is
    /// always notified of its resolution. A new receiver has `info`.
    #[arg(long, value_name = "SEVERITY")]
    min_severity: Option<Severity>,
    /// Only notifications about these regions, and about the whole fleet.
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    region: Option<Vec<String>>,
    /// Only incidents of the clusters with these IDs.
    #[arg(long, value_name = "ID")]
    cluster: Option<Vec<String>>,
    /// Only incidents with these labels, in Kubernetes syntax: `team=data,env in (prod, test),!old`.
    /// The keys `region` and `tier` are the attributes.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    #[command(flatten)]
    tiers: TierFlag,
    #[command(flatten)]
    labels: LabelFlag,
    /// Time between reminders of critical incidents that are not acknowledged; `0` = none. By default
    /// `1h` for `slack`, `teams` and `email`, and none for `webhook`.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    remind: Option<Duration>,
    /// For `watchdog`: time between pings. By default `1m`.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    every: Option<Duration>,
    /// For `email`: address of the sender.
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// For `email`: address of a recipient. Can be repeated.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Option<Vec<String>>,
    #[command(flatten)]
    credentials: CredentialFlags,
    /// File with the secret of a webhook: `whsec_` and the base64 of 24 to 64 bytes. By default, the
    /// server generates it.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// For an existing webhook: generate a new secret. For 7 days, requests are also signed with the
    /// previous one.
    #[arg(long, conflicts_with = "secret_file")]
    new_secret: bool,
    /// For an existing receiver: remove the stored credentials and headers that are not given again.
    #[arg(long)]
    reset_credentials: bool,
}

impl Settings {
    /// Connects only for IDs with a comma, so that the other settings are checked without a server.
    pub(super) async fn split_ids(
        &mut self,
        remote: &Remote,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        if let Some(ids) = &mut self.cluster
            && ids.iter().any(|id| id.contains(','))
        {
            split_ids(&remote.connect(invocation).await?, ids).await;
        }
        Ok(())
    }

    /// In an update, `--region ''` clears the filter. Elsewhere, it selects the clusters without a region.
    pub(super) fn for_update(mut self) -> Settings {
        if self.region.as_ref().is_some_and(|regions| regions == &[""]) {
            self.region = Some(Vec::new());
        }
        self
    }

    /// The request for `receiver` with the settings that are given.
    pub(super) fn request(
        self,
        mut receiver: NotificationReceiver,
    ) -> Result<SetReceiverRequest, Failure> {
        receiver.repeat = self.repeat(receiver.kind())?.or(receiver.repeat);
        let secret = self.secret()?;

        if let Some(severity) = self.min_severity {
            severity.name().clone_into(&mut receiver.min_severity);
        }
        let stored = ClusterChoice::of(&receiver.selector);
        let mut conditions = self.labels.conditions();
        conditions.extend(self.tiers.condition());
        let selector = labels::selector(&conditions, self.selector.as_deref(), &stored.labels);
        if self.cluster.is_some() || selector.is_some() {
            let ids = self.cluster.map_or(stored.ids, without_empty);
            receiver.selector =
                ClusterChoice { ids, labels: selector.unwrap_or(stored.labels) }.to_selector();
        }
        receiver.regions = self.region.unwrap_or(receiver.regions);
        receiver.email_from = self.from.unwrap_or(receiver.email_from);
        receiver.email_to = self.to.unwrap_or(receiver.email_to);

        Ok(SetReceiverRequest {
            receiver: Some(receiver),
            secret,
            new_secret: self.new_secret,
            credentials: Some(self.credentials.read()?),
            reset_credentials: self.reset_credentials,
            ..SetReceiverRequest::default()
        })
    }

    /// The secret of `--secret-file`, or an empty string.
    fn secret(&self) -> Result<String, Failure> {
        let Some(path) = &self.secret_file else { return Ok(String::new()) };
        let text = muster_text::read(path).map_err(|error| {
            Failure::new(format!("cannot read the secret in {}", file_name(path))).caused_by(&error)
        })?;
        Ok(text.trim().to_owned())
    }

    /// The value of `--remind` or `--every`, whichever this kind has.
    fn repeat(
        &self,
        kind: NotificationReceiverKind,
    ) -> Result<Option<prost_types::Duration>, Failure> {
        let (repeat, other, problem) = if kind == NotificationReceiverKind::Watchdog {
            (self.every, self.remind, "--remind does not apply to a watchdog: use --every")
        } else {
            (self.remind, self.every, "--every is only for a watchdog: use --remind")
        };
        if other.is_some() {
            return Err(Failure::new(problem));
        }
        Ok(repeat.and_then(|it| it.try_into().ok()))
    }
}

fn without_empty(mut values: Vec<String>) -> Vec<String> {
    values.retain(|value| !value.is_empty());
    values
}
