//! The section `receivers`.

use clap::ValueEnum as _;
use muster_proto::v1::{NotificationReceiver, ReceiverCredentials, SetReceiverRequest};
use muster_state::selector::named_clusters::ClusterChoice;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Duration, EntryProblem, Kind, NOT_STORED, Secret, is_default, selector_of};
use crate::receiver::{ReceiverKind, Severity, trimmed};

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
pub struct Receiver {
    /// It cannot change.
    pub kind: ReceiverKind,
    /// One URL; for an Alertmanager, those of all replicas. Optional for `pagerduty`.
    #[serde(default)]
    pub urls: Vec<Url>,
    /// Only incidents with at least this severity. Default: `info`.
    #[serde(skip_serializing_if = "is_default")]
    pub min_severity: Option<Severity>,
    /// Only notifications about these regions, and about the whole fleet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub regions: Vec<String>,
    /// Only incidents of the clusters with these IDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clusters: Option<Vec<String>>,
    /// Only incidents with these labels, in Kubernetes syntax.
    #[serde(default, skip_serializing_if = "is_default")]
    pub selector: String,
    /// Nothing is sent to the receiver. Without this field, a paused receiver is resumed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused: bool,
    /// Time between reminders, or between the signs of life of a watchdog; 0: no reminders.
    #[serde(skip_serializing_if = "is_default")]
    pub repeat: Option<Duration>,
    /// For `email`: address of the sender.
    #[serde(default, skip_serializing_if = "is_default")]
    pub email_from: String,
    /// For `email`: addresses of the recipients.
    #[serde(default, skip_serializing_if = "is_default")]
    pub email_to: Vec<String>,
    /// For `webhook`: `whsec_` and the base64 of 24 to 64 bytes. Required for a new one.
    #[serde(skip_serializing_if = "is_default")]
    pub secret: Option<Secret>,
    /// For basic authentication, or for the mail server. Not with a stored password.
    #[serde(default, skip_serializing_if = "is_default")]
    pub username: String,
    #[serde(skip_serializing_if = "is_default")]
    pub password: Option<Secret>,
    #[serde(skip_serializing_if = "is_default")]
    pub bearer_token: Option<Secret>,
    /// For `pagerduty`.
    #[serde(skip_serializing_if = "is_default")]
    pub routing_key: Option<Secret>,
    /// Further HTTP headers: one line `Name: value` for each.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: Option<Secret>,
}

/// A URL, or where it is. One that ends with `/(secret)` means the stored one.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(untagged, expecting = "expected a URL, {file: PATH} or {env: NAME}")]
pub enum Url {
    Text(String),
    Secret(Secret),
}

impl Kind for Receiver {
    const SECTION: &'static str = "receivers";
    const NOUN: &'static str = "receiver";
    const HAS_SECRETS: bool = true;
    const NARROWING_FIELDS: &'static [&'static str] = &["selector"];
}

impl Receiver {
    /// `credentials` has the names of those that the server stores.
    pub fn of(message: NotificationReceiver, credentials: &[&str]) -> Option<Receiver> {
        let kind = *ReceiverKind::value_variants()
            .iter()
            .find(|kind| kind.to_message() == message.kind())?;
        let severity = Severity::from_str(&message.min_severity, false).ok();
        let stored = |it: Credential| credentials.contains(&it.name).then_some(Secret::Stored);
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

    /// The names of the credentials that the entry has.
    pub fn credentials(&self) -> Vec<&'static str> {
        let given = CREDENTIALS.iter().filter(|it| (it.secret_in)(self).is_some());
        given.map(|it| it.name).collect()
    }

    pub fn is_secret_field(field: &str) -> bool {
        field == "secret" || CREDENTIALS.iter().any(|credential| credential.field == field)
    }

    /// `read` takes a secret and its field, and returns none for the stored one.
    pub fn request(
        &self,
        name: &str,
        stored: Option<&Receiver>,
        read: impl Fn(&Secret, &str) -> Result<Option<String>, EntryProblem>,
    ) -> Result<SetReceiverRequest, EntryProblem> {
        let read = |secret: Option<&Secret>, field: &str| {
            let text = secret.map(|secret| read(secret, field)).transpose();
            text.map(|text| text.flatten().unwrap_or_default())
        };
        let secret = read(self.secret.as_ref(), "secret")?.trim().to_owned();
        // A generated secret would have to be printed.
        if self.kind == ReceiverKind::Webhook && secret.is_empty() && stored.is_none() {
            return Err(EntryProblem::new("secret", NOT_STORED));
        }
        self.check_username()?;

        let urls = self.urls.iter().map(|url| match url {
            Url::Text(text) => Ok(text.clone()),
            Url::Secret(secret) => read(Some(secret), "urls").map(|url| url.trim().to_owned()),
        });
        let receiver = NotificationReceiver {
            name: name.to_owned(),
            kind: self.kind.to_message().into(),
            urls: urls.collect::<Result<_, _>>()?,
            min_severity: self.min_severity.unwrap_or(Severity::Info).name().to_owned(),
            regions: self.regions.clone(),
            selector: selector_of(self.clusters.clone(), self.selector.clone())?,
            repeat: self.repeat.and_then(Duration::to_message),
            email_from: self.email_from.clone(),
            email_to: self.email_to.clone(),
            paused: self.paused,
        };

        let texts = ReceiverCredentials {
            username: self.username.clone(),
            password: read(self.password.as_ref(), "password")?,
            token: read(self.bearer_token.as_ref(), "bearer_token")?,
            routing_key: read(self.routing_key.as_ref(), "routing_key")?,
            headers: vec![read(self.headers.as_ref(), "headers")?],
        };
        Ok(SetReceiverRequest {
            if_version: String::new(),
            receiver: Some(receiver),
            secret,
            new_secret: false,
            replace: true,
            credentials: Some(trimmed(texts)),
            reset_credentials: !self.keeps_credentials(stored)?,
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
