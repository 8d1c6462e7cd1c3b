//! The section `receivers`. The server never returns their secrets, so it compares them itself.

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use muster_proto::v1::{
    ListReceiversRequest, NotificationReceiver, ReceiverCredentials, RemoveReceiverRequest,
    SetReceiverRequest,
};
use muster_state::limits;
use muster_state::selector::named_clusters::ClusterChoice;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Context, Kind, Target, is_default};
use crate::apply::duration::Duration;
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::Request;
use crate::apply::secret::{Directory, NOT_STORED, Secret};
use crate::client::connect::Server;
use crate::receiver::REMOVAL_NOTE;
use crate::receiver::{ReceiverKind, Severity, credentials};

/// A secret that the server stores with the others.
struct Credential {
    field: &'static str,
    /// The name by which the server lists the credential.
    name: &'static str,
    secret_in: fn(&Receiver) -> Option<&Secret>,
}

const PASSWORD: Credential = Credential {
    field: "password",
    name: "password",
    secret_in: |receiver| receiver.password.as_ref(),
};
const BEARER_TOKEN: Credential = Credential {
    field: "bearer_token",
    name: "token",
    secret_in: |receiver| receiver.bearer_token.as_ref(),
};
const ROUTING_KEY: Credential = Credential {
    field: "routing_key",
    name: "routing-key",
    secret_in: |receiver| receiver.routing_key.as_ref(),
};
const HEADERS: Credential = Credential {
    field: "headers",
    name: "headers",
    secret_in: |receiver| receiver.headers.as_ref(),
};
const CREDENTIALS: [Credential; 4] = [PASSWORD, BEARER_TOKEN, ROUTING_KEY, HEADERS];

/// A receiver of notifications about the fleet.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct Receiver {
    /// It cannot change.
    kind: ReceiverKind,
    /// One URL; for an Alertmanager, those of all replicas. Optional for `pagerduty`.
    #[serde(default)]
    urls: Vec<Url>,
    /// Only incidents with at least this severity. Default: `info`.
    #[serde(skip_serializing_if = "is_default")]
    min_severity: Option<Severity>,
    /// Only notifications about these regions, and about the whole fleet.
    #[serde(default, skip_serializing_if = "is_default")]
    regions: Vec<String>,
    /// Only incidents of the clusters with these IDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::apply) clusters: Option<Vec<String>>,
    /// Only incidents with these labels, in Kubernetes syntax.
    #[serde(default, skip_serializing_if = "is_default")]
    selector: String,
    /// Nothing is sent to the receiver. Without this field, a paused receiver is resumed.
    #[serde(default, skip_serializing_if = "is_default")]
    paused: bool,
    /// Time between reminders, or between the signs of life of a watchdog; 0: no reminders.
    #[serde(skip_serializing_if = "is_default")]
    repeat: Option<Duration>,
    /// For `email`: address of the sender.
    #[serde(default, skip_serializing_if = "is_default")]
    email_from: String,
    /// For `email`: addresses of the recipients.
    #[serde(default, skip_serializing_if = "is_default")]
    email_to: Vec<String>,
    /// For `webhook`: `whsec_` and the base64 of 24 to 64 bytes. Required for a new one.
    #[serde(skip_serializing_if = "is_default")]
    secret: Option<Secret>,
    /// For basic authentication, or for the mail server. Not with a stored password.
    #[serde(default, skip_serializing_if = "is_default")]
    username: String,
    #[serde(skip_serializing_if = "is_default")]
    password: Option<Secret>,
    #[serde(skip_serializing_if = "is_default")]
    bearer_token: Option<Secret>,
    /// For `pagerduty`.
    #[serde(skip_serializing_if = "is_default")]
    routing_key: Option<Secret>,
    /// Further HTTP headers: one line `Name: value` for each.
    #[serde(skip_serializing_if = "is_default")]
    headers: Option<Secret>,
}

/// A URL, or where it is. One that ends with `/(secret)` means the stored one.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(untagged, expecting = "expected a URL, {file: PATH} or {env: NAME}")]
enum Url {
    Text(String),
    Secret(Secret),
}

impl Kind for Receiver {
    const SECTION: &'static str = "receivers";
    const NOUN: &'static str = "receiver";
    const COUNT_MAX: usize = limits::RECEIVERS_MAX;

    type Stored = Receiver;

    async fn list(server: &Server) -> Result<BTreeMap<String, Receiver>, Status> {
        let all = server.call(server.notification().list(ListReceiversRequest {})).await?.receivers;
        let entries = all.into_iter().map(|status| {
            let message = status.receiver.unwrap_or_default();
            let has = |credential: Credential| {
                status.credentials.iter().any(|name| name == credential.name)
            };
            Some((message.name.clone(), Receiver::from_message(message, has)?))
        });
        entries.collect::<Option<_>>().ok_or_else(unknown_kind)
    }

    fn exported(stored: &Receiver) -> Receiver {
        stored.clone()
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, Receiver>,
    ) -> Result<Outcome, EntryProblem> {
        let request = self.request(&target)?;
        let server = context.server;
        let checked = server.call(server.notification().check(request.clone())).await?;
        let has = |credential: Credential| (credential.secret_in)(self).is_some();
        let new = Receiver::from_message(checked.receiver.unwrap_or_default(), has);
        let new = new.ok_or_else(unknown_kind)?;

        let mut change = Change::new(Request::SetReceiver(request)).compare(target.stored, &new);
        change.hide(|change| {
            change.field == "secret"
                || CREDENTIALS.iter().any(|credential| credential.field == change.field)
        });
        if target.stored.is_some() {
            for field in &checked.changed_secrets {
                change.replace_secret(field);
            }
        }
        Ok(Outcome::Change(change))
    }

    async fn prune(_: &Context<'_>, name: &str, _: &Receiver) -> Result<Outcome, Status> {
        let request = RemoveReceiverRequest { name: name.to_owned() };
        let notes = vec![REMOVAL_NOTE.to_owned()];
        Ok(Outcome::Change(Change { notes, ..Change::new(Request::RemoveReceiver(request)) }))
    }
}

fn unknown_kind() -> Status {
    Status::unimplemented(
        "a receiver has a kind that this release does not know: use a newer release of muster",
    )
}

impl Receiver {
    fn from_message(
        message: NotificationReceiver,
        has: impl Fn(Credential) -> bool,
    ) -> Option<Receiver> {
        let kind = *ReceiverKind::value_variants()
            .iter()
            .find(|kind| kind.to_message() == message.kind())?;
        let severity = Severity::from_str(&message.min_severity, false).ok();
        let stored = |credential| has(credential).then_some(Secret::Stored);
        let reminds_by_default =
            [ReceiverKind::Slack, ReceiverKind::Teams, ReceiverKind::Email].contains(&kind);
        let repeat = Duration::from_message(message.repeat);
        let ClusterChoice { ids, labels } = ClusterChoice::of(&message.selector);

        Some(Receiver {
            kind,
            urls: message.urls.into_iter().map(Url::Text).collect(),
            min_severity: severity.filter(|severity| *severity != Severity::Info),
            regions: message.regions,
            clusters: (!ids.is_empty()).then_some(ids),
            selector: labels,
            paused: message.paused,
            repeat: repeat.filter(|interval| reminds_by_default || !is_default(interval)),
            email_from: message.email_from,
            email_to: message.email_to,
            secret: (kind == ReceiverKind::Webhook).then_some(Secret::Stored),
            username: String::new(),
            password: stored(PASSWORD),
            bearer_token: stored(BEARER_TOKEN),
            routing_key: stored(ROUTING_KEY),
            headers: stored(HEADERS),
        })
    }

    fn request(&self, target: &Target<'_, Receiver>) -> Result<SetReceiverRequest, EntryProblem> {
        let directory = target.directory;
        let secret = read(self.secret.as_ref(), "secret", directory)?.trim().to_owned();
        // A generated secret would have to be printed.
        if self.kind == ReceiverKind::Webhook && secret.is_empty() && target.stored.is_none() {
            return Err(EntryProblem::new("secret", NOT_STORED));
        }
        self.check_username()?;

        let urls = self.urls.iter().map(|url| match url {
            Url::Text(text) => Ok(text.clone()),
            Url::Secret(secret) => {
                read(Some(secret), "urls", directory).map(|url| url.trim().to_owned())
            }
        });
        let receiver = NotificationReceiver {
            name: target.name.to_owned(),
            kind: self.kind.to_message().into(),
            urls: urls.collect::<Result<_, _>>()?,
            min_severity: self.min_severity.unwrap_or(Severity::Info).name().to_owned(),
            regions: self.regions.clone(),
            selector: super::selector_of(self.clusters.clone(), self.selector.clone())?,
            repeat: self.repeat.and_then(Duration::to_message),
            email_from: self.email_from.clone(),
            email_to: self.email_to.clone(),
            paused: self.paused,
        };

        let texts = ReceiverCredentials {
            username: self.username.clone(),
            password: read(self.password.as_ref(), "password", directory)?,
            token: read(self.bearer_token.as_ref(), "bearer_token", directory)?,
            routing_key: read(self.routing_key.as_ref(), "routing_key", directory)?,
            headers: vec![read(self.headers.as_ref(), "headers", directory)?],
        };
        Ok(SetReceiverRequest {
            if_version: String::new(),
            receiver: Some(receiver),
            secret,
            new_secret: false,
            replace: true,
            credentials: Some(credentials::trimmed(texts)),
            reset_credentials: !self.keeps_credentials(target.stored)?,
        })
    }

    fn check_username(&self) -> Result<(), EntryProblem> {
        let has_username = !self.username.is_empty();
        let text = match &self.password {
            Some(Secret::Stored) if has_username => {
                "remove it: the username is stored with the password"
            }
            Some(Secret::File(_) | Secret::Env(_)) if !has_username => {
                "a password needs a username; exports omit the username, because it is stored \
                 with the password"
            }
            Some(_) | None => return Ok(()),
        };
        Err(EntryProblem::new("username", text))
    }

    /// The server keeps either all credentials that are not given, or none.
    fn keeps_credentials(&self, stored: Option<&Receiver>) -> Result<bool, EntryProblem> {
        if CREDENTIALS
            .iter()
            .all(|credential| (credential.secret_in)(self) != Some(&Secret::Stored))
        {
            return Ok(false);
        }
        for Credential { field, secret_in, .. } in CREDENTIALS {
            match (secret_in(self), stored.and_then(secret_in)) {
                (Some(Secret::Stored), None) => return Err(EntryProblem::new(field, NOT_STORED)),
                (None, Some(_)) => {
                    let text = "to remove this credential, give the other credentials by file or \
                         variable instead of as stored";
                    return Err(EntryProblem::new(field, text));
                }
                _ => {}
            }
        }
        Ok(true)
    }
}

/// Empty if the secret is absent or stored.
fn read(
    secret: Option<&Secret>,
    field: &str,
    directory: &Directory,
) -> Result<String, EntryProblem> {
    let Some(secret) = secret else { return Ok(String::new()) };
    Ok(secret.read(field, directory)?.unwrap_or_default())
}
