//! `muster receiver create` and `muster receiver update`.

use clap::Args;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    NotificationReceiver, ReceiverCredentials, SetReceiverRequest, SetReceiverResponse,
};
use muster_state::selector::REGION;
use muster_state::selector::named_clusters::ClusterChoice;
use serde::Serialize;

use super::review::Review;
use super::settings::Settings;
use super::{ReceiverKind, Severity, fetch, format, names, unknown};
use crate::arguments::confirm::ConfirmOptions;
use crate::arguments::list_edit::{CLUSTERS, ClusterEdit, RECIPIENTS};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, request_failure};
use crate::cluster::{effects, no_match};
use crate::format::changes::{changes, dropped};
use crate::output::{self, Exit, Failure};

const REPLACEMENT_NOTE: &str =
    "all settings are replaced; a destination that is left out receives no more notifications";

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
struct Destination {
    /// Letters, digits, `-`, `_` and `.`.
    name: String,
    /// One URL; for an Alertmanager, those of all replicas, such as `http://alerts.example:9093`. For
    /// `email`: `smtp://HOST:587` with STARTTLS, `smtps://HOST:465`, or `smtp+insecure://HOST:25` without TLS
    /// and password. Optional for `pagerduty`. A path or query is never shown again.
    /// A URL as `list` shows it means the stored one.
    #[arg(value_name = "URL")]
    urls: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    mut_arg("new_secret", |flag| flag.requires("replace")),
    mut_arg("reset_credentials", |flag| flag.requires("replace"))
)]
pub(crate) struct Create {
    /// Kind of the receiver.
    kind: ReceiverKind,
    #[command(flatten)]
    destination: Destination,
    #[command(flatten)]
    settings: Settings,
    /// Replace all settings of an existing receiver. Its secret and its credentials stay, unless new ones
    /// are given. `muster receiver update` changes single settings.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    #[command(flatten)]
    destination: Destination,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    clusters: ClusterEdit,
    /// For `email`: add these recipients, and keep the others, which `--to` would replace.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', conflicts_with = "to")]
    add_recipient: Vec<String>,
    /// For `email`: remove these recipients, and keep the others.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', conflicts_with = "to")]
    remove_recipient: Vec<String>,
    #[command(flatten)]
    options: ConfirmOptions,
}

impl Create {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        self.settings.split_ids(&self.options.remote, invocation).await?;
        let request = complete_request(self.kind, self.destination, self.settings)?;
        let server = self.options.remote.connect_for_plan(invocation).await?;
        if self.replace {
            return replace(&server, request, &self.options).await;
        }
        send(&server, request, None, &self.options).await
    }
}

impl Update {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        self.settings.split_ids(&self.options.remote, invocation).await?;
        let server = self.options.remote.connect_for_plan(invocation).await?;
        self.clusters.split_ids(&server).await;
        let Destination { name, urls } = self.destination;
        let all = fetch(&server).await?;
        let mut stored =
            all.receivers.iter().filter_map(|it| Some((it.receiver.as_ref()?, &it.version)));
        let (stored, version) =
            stored.find(|(it, _)| it.name == name).ok_or_else(|| unknown(&name, &all))?;

        let edited = NotificationReceiver {
            urls: if urls.is_empty() { stored.urls.clone() } else { urls },
            selector: self.clusters.apply_to_selector(&stored.selector)?,
            email_to: RECIPIENTS.edit(
                &stored.email_to,
                &self.add_recipient,
                &self.remove_recipient,
            )?,
            ..stored.clone()
        };
        let request = self.settings.for_update().request(edited.clone())?;
        let request = SetReceiverRequest { replace: true, if_version: version.clone(), ..request };
        output::write_stderr(&Comparison::with(stored, &server, &request).await.text);
        for warning in request.receiver.iter().flat_map(|new| replaced_lists(&edited, new)) {
            self.options.require_consent(&warning)?;
        }
        send(&server, request, None, &self.options).await
    }
}

fn replaced_lists(old: &NotificationReceiver, new: &NotificationReceiver) -> Vec<String> {
    let [old_ids, new_ids] = [old, new].map(|it| ClusterChoice::of(&it.selector).ids);
    let clusters = CLUSTERS.replacement_warning(&old_ids, &new_ids);
    let recipients = RECIPIENTS.replacement_warning(&old.email_to, &new.email_to);
    clusters.into_iter().chain(recipients).collect()
}

/// The request for a receiver that has only the given settings.
fn complete_request(
    kind: ReceiverKind,
    destination: Destination,
    settings: Settings,
) -> Result<SetReceiverRequest, Failure> {
    let usage =
        |text: &str| Failure::new(text).hint("muster receiver create --help").exit(Exit::Usage);
    if destination.urls.is_empty() && kind != ReceiverKind::Pagerduty {
        return Err(usage("the URL of the receiver is missing"));
    }

    let request = settings.request(NotificationReceiver {
        name: destination.name,
        kind: kind.to_message().into(),
        urls: destination.urls,
        min_severity: Severity::Info.name().to_owned(),
        ..NotificationReceiver::default()
    })?;
    let lacks_address =
        |it: &NotificationReceiver| it.email_from.is_empty() || it.email_to.is_empty();
    if kind == ReceiverKind::Email && request.receiver.as_ref().is_some_and(lacks_address) {
        return Err(usage("a receiver of the kind email needs --from and --to"));
    }
    Ok(request)
}

/// Replaces all settings, or creates the receiver. Either may be a mistake, so it says what it does.
async fn replace(
    server: &Server,
    request: SetReceiverRequest,
    options: &ConfirmOptions,
) -> Result<(), Failure> {
    let request = SetReceiverRequest { replace: true, ..request };
    let name = request.receiver.as_ref().map_or("", |receiver| &receiver.name);
    // The change itself reports a missing permission or an invalid setting.
    let all = fetch(server).await.unwrap_or_default();
    let stored =
        all.receivers.iter().filter_map(|it| it.receiver.as_ref()).find(|it| it.name == name);

    if let Some(stored) = stored {
        let comparison = Comparison::with(stored, server, &request).await;
        output::write_stderr(&comparison.text);
        if !comparison.dropped.is_empty() {
            options.require_consent(&format!(
                "this replaces all settings of the receiver, which loses: {}. To keep these, run muster \
                 receiver update {name} without the kind",
                comparison.dropped
            ))?;
        }
    } else if let Some(similar) = no_match::closest(name, names(&all)) {
        options.require_consent(&format!(
            "there is no receiver {name:?}, so this creates one beside {similar:?}"
        ))?;
    } else if !all.receivers.is_empty() {
        output::write_stderr_line(&format!(
            "note: there is no receiver {name:?}, so this creates one"
        ));
    }
    send(server, request, Some(REPLACEMENT_NOTE), options).await
}

/// How a request differs from the stored receiver.
#[derive(Default)]
struct Comparison {
    text: String,
    dropped: String,
}

impl Comparison {
    /// The plan fills in the defaults, and masks the URLs. The change itself reports any error.
    async fn with(
        stored: &NotificationReceiver,
        server: &Server,
        request: &SetReceiverRequest,
    ) -> Comparison {
        let plan = effects::plan(server, Step::SetReceiver(request.clone())).await;
        let Some(planned) = plan.unwrap_or_default().receivers.pop() else {
            return Comparison::default();
        };
        let old = format::settings(stored);
        let new = format::settings(&planned);
        let mut text = changes(&old, &new);
        let secrets = given_secrets(stored, request);
        if !secrets.is_empty() {
            text.extend(["replaced, but not shown: ", &secrets.join(", "), "\n"]);
        }
        if text.is_empty() {
            text.push_str("no setting changes\n");
        }
        Comparison { text, dropped: dropped(&old, &new) }
    }
}

/// A plan does not say whether they differ from the stored ones, because that would confirm a guess.
fn given_secrets(stored: &NotificationReceiver, request: &SetReceiverRequest) -> Vec<&'static str> {
    let mut secrets = Vec::new();
    if request.receiver.as_ref().is_some_and(|new| new.urls != stored.urls) {
        secrets.push("urls");
    }
    let credentials = request.credentials.clone().unwrap_or_default();
    if request.reset_credentials || credentials != ReceiverCredentials::default() {
        secrets.push("credentials");
    }
    if request.new_secret || !request.secret.is_empty() {
        secrets.push("secret");
    }
    secrets
}

async fn send(
    server: &Server,
    request: SetReceiverRequest,
    note: Option<&'static str>,
    options: &ConfirmOptions,
) -> Result<(), Failure> {
    let NotificationReceiver { name, selector, regions, .. } =
        request.receiver.clone().unwrap_or_default();
    let ClusterChoice { ids, labels } = ClusterChoice::of(&selector);
    // After a typing error, nobody would be notified of the cluster that was meant.
    for problem in no_match::unknown_ids(server, &ids).await {
        options.require_consent(&problem)?;
    }
    no_match::warn_of_labels(server, &labels).await;
    if !ids.is_empty() && !labels.is_empty() {
        output::write_stderr_line(&format!(
            "note: a cluster must have one of the IDs and also match {labels}; an empty --selector or \
             --cluster removes that filter"
        ));
    }
    let review =
        Review { verb: "set", name: &name, note, step: Step::SetReceiver(request.clone()) };
    if !review.run(server, options).await? {
        return Ok(());
    }

    let what = if request.replace {
        "cannot change the receiver at"
    } else {
        "cannot add the receiver to"
    };
    let response = server.call(server.notification().set(request)).await;
    let SetReceiverResponse { secret, open_incidents } =
        response.map_err(|status| request_failure(server, what, &status))?;
    if open_incidents > 0 {
        output::write_stderr_line(&format!(
            "warning: open incidents are sent again ({open_incidents}). If the destination \
             has changed, close them at the previous one, which is not notified when they are \
             resolved"
        ));
    }
    // A misspelled region would hide all incidents of the intended one from the receiver.
    for region in &regions {
        no_match::warn_of_value(server, REGION, region).await;
    }
    print_added(&name, &secret, options.remote.output)
}

#[derive(Serialize)]
struct AddedJson<'a> {
    name: &'a str,
    secret: Option<&'a str>,
}

/// `secret` is empty if the server has returned none.
fn print_added(name: &str, secret: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => {
            let secret = (!secret.is_empty()).then_some(secret);
            output::secret(&output::json_text(AddedJson { name, secret }))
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
