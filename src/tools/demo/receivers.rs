//! The receivers of the demo's incident: its own inbox, and the one of `--notify`.

use clap::{Args, ValueEnum};
use muster_cli::output::{Exit, Failure};
use muster_log::ReceiverKind;
use muster_notifications::check_receiver_url;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::{
    ListReceiversRequest, NotificationReceiver, NotificationReceiverKind, RemoveReceiverRequest,
    SetReceiverRequest,
};

use super::example_fleet::TEAM;
use super::replicas::RootChannel;
use super::setup::retry_on_replicas;

/// The names of the receivers.
const INBOX: &str = "demo-inbox";
pub(super) const NOTIFY: &str = "demo-notify";

/// The tier of the cluster that stops, in which a loss is critical.
pub(super) const TIER: &str = "production";

#[derive(Debug, Args)]
pub(super) struct NotifyFlags {
    /// Also send the notifications of the demo's incident to this URL, as to a receiver of
    /// `muster receiver create`.
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    /// Kind of the receiver of `--notify`.
    #[arg(long, value_name = "KIND", default_value = "webhook", requires = "notify")]
    notify_kind: NotifyKind,
}

/// The kinds that need nothing but a URL.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum NotifyKind {
    Webhook,
    Alertmanager,
    Slack,
    Teams,
}

impl NotifyFlags {
    /// Finds an invalid URL before the replicas start.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Some(url) = &self.notify else { return Ok(()) };
        check_receiver_url(self.kinds().1, url).map_err(|reason| {
            Failure::new(format!("invalid URL in --notify: {reason}")).exit(Exit::Usage)
        })
    }

    pub(super) fn has_receiver(&self) -> bool {
        self.notify.is_some()
    }

    /// The kind in the API and in the state.
    fn kinds(&self) -> (NotificationReceiverKind, ReceiverKind) {
        use NotificationReceiverKind as Api;
        match self.notify_kind {
            NotifyKind::Webhook => (Api::Webhook, ReceiverKind::Webhook),
            NotifyKind::Alertmanager => (Api::Alertmanager, ReceiverKind::Alertmanager),
            NotifyKind::Slack => (Api::Slack, ReceiverKind::Slack),
            NotifyKind::Teams => (Api::Teams, ReceiverKind::Teams),
        }
    }
}

/// Adds the receivers for critical incidents in [`TIER`], and first removes any receivers that an
/// interrupted run has left.
pub(super) async fn add(
    apis: &[NotificationClient<RootChannel>],
    inbox_url: &str,
    flags: &NotifyFlags,
) -> Result<(), Failure> {
    remove(apis).await?;
    if let Some(url) = &flags.notify {
        add_one(apis, NOTIFY, flags.kinds().0, url).await?;
    }
    add_one(apis, INBOX, NotificationReceiverKind::Slack, inbox_url).await
}

async fn add_one(
    apis: &[NotificationClient<RootChannel>],
    name: &str,
    kind: NotificationReceiverKind,
    url: &str,
) -> Result<(), Failure> {
    let receiver = Some(NotificationReceiver {
        name: name.to_owned(),
        kind: kind.into(),
        urls: vec![url.to_owned()],
        min_severity: "critical".to_owned(),
        // The selector excludes the example fleet, whose incidents never end.
        selector: format!("tier={TIER},!{TEAM}"),
        ..NotificationReceiver::default()
    });
    // An attempt whose response was lost may have added the receiver.
    let request = SetReceiverRequest { receiver, replace: true, ..Default::default() };
    retry_on_replicas("add a receiver", None, apis.to_vec(), async |mut api| {
        api.set(request.clone()).await.map(drop)
    })
    .await
}

/// Removes the receivers, so that a later run with the same data sends nothing to them.
pub(super) async fn remove(apis: &[NotificationClient<RootChannel>]) -> Result<(), Failure> {
    retry_on_replicas("remove a receiver", None, apis.to_vec(), async |mut api| {
        let listed = api.list(ListReceiversRequest {}).await?.into_inner().receivers;
        for NotificationReceiver { name, .. } in listed.into_iter().filter_map(|it| it.receiver) {
            if [NOTIFY, INBOX].contains(&name.as_str()) {
                api.remove(RemoveReceiverRequest { name }).await?;
            }
        }
        Ok(())
    })
    .await
}
