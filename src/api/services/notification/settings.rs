//! Converts the settings and credentials of a receiver between the API and the state.

use std::time::Duration;

use bytes::Bytes;
use muster_base::secrets::data_key::DataKey;
use muster_log::{ReceiverKind, ReceiverRecord, ReceiverSettings, Severity};
use muster_notifications::credentials::{self, Credentials};
use muster_notifications::{SMTP_WITHOUT_TLS, check_receiver_url, is_email_address};
use muster_proto::v1::{NotificationReceiver, NotificationReceiverKind, ReceiverCredentials};
use muster_replica::status::require_expanded;
use muster_replica::status::required;
use muster_replica::{CallError, receiver_url};
use muster_state::events::severity_name;
use muster_state::notifications::urls_of;
use muster_state::{State, limits};
use muster_system::saturating_cast;
use reqwest::Url;
use tonic::Status;

use crate::services::incident::min_severity;

const KINDS: [(NotificationReceiverKind, ReceiverKind); 7] = [
    (NotificationReceiverKind::Alertmanager, ReceiverKind::Alertmanager),
    (NotificationReceiverKind::Webhook, ReceiverKind::Webhook),
    (NotificationReceiverKind::Slack, ReceiverKind::Slack),
    (NotificationReceiverKind::Teams, ReceiverKind::Teams),
    (NotificationReceiverKind::Pagerduty, ReceiverKind::Pagerduty),
    (NotificationReceiverKind::Email, ReceiverKind::Email),
    (NotificationReceiverKind::Watchdog, ReceiverKind::Watchdog),
];

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
const ROUTING_KEY_BYTES: usize = 32;
const REMINDER_INTERVAL: Duration = Duration::from_hours(1);
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_mins(1);
const INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(30 * 24);

/// The settings of a request with their defaults. The URLs are not checked or encrypted yet.
pub(super) fn from_message(mut receiver: NotificationReceiver) -> Result<ReceiverSettings, Status> {
    let kind = KINDS.into_iter().find(|(kind, _)| *kind == receiver.kind());
    let (_, kind) = kind.ok_or_else(|| required("NotificationReceiver", "kind"))?;
    let severity = min_severity(&receiver.min_severity)?.max(Severity::Info);
    let is_filtered =
        severity != Severity::Info || !receiver.regions.is_empty() || !receiver.selector.is_empty();
    if kind == ReceiverKind::Watchdog && is_filtered {
        return Err(Status::invalid_argument(
            "a watchdog receives no incidents, so it does not accept a severity, regions or a selector",
        ));
    }

    if kind == ReceiverKind::Pagerduty && receiver.urls.is_empty() {
        receiver.urls.push(PAGERDUTY_URL.to_owned());
    }
    let repeat = repeat(kind, receiver.repeat).map_err(Status::invalid_argument)?;
    Ok(ReceiverSettings {
        name: receiver.name,
        kind: kind.into(),
        urls: receiver.urls,
        min_severity: severity.into(),
        regions: receiver.regions,
        selector: receiver.selector,
        repeat_ms: saturating_cast::<u64>(repeat.as_millis()),
        email_from: receiver.email_from,
        email_to: receiver.email_to,
        paused: receiver.paused,
    })
}

/// The time between two reminders or signs of life; zero = there are none.
fn repeat(
    kind: ReceiverKind,
    given: Option<prost_types::Duration>,
) -> Result<Duration, &'static str> {
    const OUT_OF_RANGE: &str = "the time between reminders or watchdog pings must be 1s to 30d";
    let given = given.map(Duration::try_from).transpose().map_err(|_| OUT_OF_RANGE)?;
    let interval = match kind {
        ReceiverKind::Slack | ReceiverKind::Teams | ReceiverKind::Email => {
            given.unwrap_or(REMINDER_INTERVAL)
        }
        ReceiverKind::Watchdog => given.unwrap_or(SIGN_OF_LIFE_INTERVAL),
        ReceiverKind::Alertmanager | ReceiverKind::Pagerduty
            if given.is_some_and(|it| !it.is_zero()) =>
        {
            return Err(
                "Alertmanager and PagerDuty get no reminders: they repeat alerts themselves",
            );
        }
        ReceiverKind::Webhook
        | ReceiverKind::Alertmanager
        | ReceiverKind::Pagerduty
        | ReceiverKind::Unspecified => given.unwrap_or_default(),
    };

    let is_off = interval.is_zero() && kind != ReceiverKind::Watchdog;
    if is_off || INTERVALS.contains(&interval) { Ok(interval) } else { Err(OUT_OF_RANGE) }
}

/// The settings as users see them, with the masked `urls`.
pub(super) fn to_message(settings: &ReceiverSettings, urls: Vec<String>) -> NotificationReceiver {
    let kind = KINDS.into_iter().find(|(_, kind)| *kind == settings.kind());
    NotificationReceiver {
        name: settings.name.clone(),
        kind: kind.map_or_default(|(kind, _)| kind).into(),
        urls,
        min_severity: severity_name(settings.min_severity()).to_owned(),
        regions: settings.regions.clone(),
        selector: settings.selector.clone(),
        repeat: Duration::from_millis(settings.repeat_ms).try_into().ok(),
        email_from: settings.email_from.clone(),
        email_to: settings.email_to.clone(),
        paused: settings.paused,
    }
}

fn is_secret(url: &str) -> bool {
    url != PAGERDUTY_URL && Url::parse(url).is_ok_and(|url| receiver_url::has_secret_part(&url))
}

/// Checks the URLs of a request, and encrypts them if the group can. A URL that `List` shows for this
/// receiver means the stored one, so that clients can send back what they have read.
pub(super) fn stored_urls(
    given: &ReceiverSettings,
    state: &State,
    key: Option<&DataKey>,
) -> Result<Vec<String>, Status> {
    let name = &given.name;
    let current = state.receivers().get(name);
    let masked = current.map_or_default(|it| receiver_url::masked(it, key));
    let stored = current.map_or_default(|it| urls_of(it));

    let stored_url = |url: &String| -> Result<String, Status> {
        let url = if let Some((_, stored)) = masked.iter().zip(stored).find(|it| it.0 == url) {
            let Ok(url) = receiver_url::decrypt(name, stored, key) else {
                return Ok(stored.clone());
            };
            url
        } else {
            check_receiver_url(given.kind(), url)
                .map_err(|reason| Status::invalid_argument(format!("invalid URL: {reason}")))?;
            limits::check_text("url", url, limits::URL_BYTES_MAX).map_err(CallError::Rejected)?;
            if key.is_none() && !stored.contains(url) && is_secret(url) {
                return Err(Status::failed_precondition(
                    "the path or query of a receiver's URL is a secret, and this replica has no data key \
                     to encrypt it: give every replica the same --data-key-file",
                ));
            }
            url.clone()
        };

        match key {
            Some(key) => receiver_url::encrypt(name, &url, key)
                .map_err(|error| Status::failed_precondition(error.to_string())),
            None => Ok(url),
        }
    };
    given.urls.iter().map(stored_url).collect()
}

/// Refuses new addresses that the sender of e-mail would refuse. Those that the receiver already has
/// pass, so that its other settings can be changed, and an export can be applied.
pub(super) fn check_new_addresses(given: &ReceiverSettings, state: &State) -> Result<(), Status> {
    const FORMAT: &str = "it must be an address like ops@example.com, without a name";
    if given.kind() != ReceiverKind::Email {
        return Ok(());
    }
    let stored = state.receivers().get(&given.name).and_then(|it| it.settings.as_ref());
    let is_stored = |address: &String| {
        stored.is_some_and(|it| it.email_from == *address || it.email_to.contains(address))
    };

    // The state has its own message for a missing address.
    let is_refused =
        |address: &String| !address.is_empty() && !is_stored(address) && !is_email_address(address);

    if is_refused(&given.email_from) {
        return Err(Status::invalid_argument(format!("invalid from: {FORMAT}")));
    }
    if let Some(index) = given.email_to.iter().position(is_refused) {
        return Err(Status::invalid_argument(format!(
            "invalid to: {FORMAT}; check recipient {}",
            index + 1
        )));
    }
    Ok(())
}

/// Only for the vendor's own hosts, because other services with its API have other keys.
pub(super) fn check_routing_key(urls: &[String], key: &str) -> Result<(), Status> {
    let is_pagerduty = |url: &String| {
        Url::parse(url)
            .is_ok_and(|url| url.domain().is_some_and(|it| it.ends_with(".pagerduty.com")))
    };
    if urls.iter().any(is_pagerduty) && ![0, ROUTING_KEY_BYTES].contains(&key.len()) {
        return Err(Status::invalid_argument(format!(
            "a routing key of PagerDuty has {ROUTING_KEY_BYTES} characters, and this one has {}",
            key.len()
        )));
    }
    Ok(())
}

/// The credentials of a request; only their headers are checked.
pub(super) fn given_credentials(given: ReceiverCredentials) -> Result<Credentials, Status> {
    let headers = (1_usize..).zip(&given.headers).map(|(number, line)| {
        credentials::parse_header(line).map_err(|reason| {
            Status::invalid_argument(format!("invalid header {number}: {reason}"))
        })
    });
    let headers = headers.collect::<Result<_, _>>()?;
    for line in &given.headers {
        let value = line.split_once(':').map_or("", |(_, value)| value.trim());
        require_expanded("a header", value.strip_prefix("Bearer ").unwrap_or(value))?;
    }
    let ReceiverCredentials { username, password, token, routing_key, .. } = given;
    require_expanded("the password", &password)?;
    require_expanded("the token", &token)?;
    require_expanded("the routing key", &routing_key)?;
    Ok(Credentials { username, password, token, routing_key, headers })
}

/// What happens to the stored credentials that a request does not give again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredCredentials {
    Keep,
    Remove,
}

/// Checks and encrypts the credentials that a receiver will have. Returns none if they are unchanged.
/// Keeping stored credentials is an error if the receiver gets a new origin.
pub(super) fn sealed_credentials(
    settings: &ReceiverSettings,
    given: &Credentials,
    stored: StoredCredentials,
    state: &State,
    key: Option<&DataKey>,
) -> Result<Option<Bytes>, Status> {
    let current = state.receivers().get(&settings.name);
    let current = current.filter(|it| !it.credentials_sealed.is_empty());
    let kept = if stored == StoredCredentials::Keep { current } else { None };
    let is_moved = kept.is_some_and(|it| has_new_origin(settings, it, key));
    if kept.is_some() && given.is_empty() && !is_moved {
        return Ok(None);
    }

    let kept = kept.map(|it| credentials::decrypt(it, key)).transpose().map_err(|error| {
        Status::failed_precondition(format!(
            "cannot keep the stored credentials: {error}; give all of them again with \
             --reset-credentials"
        ))
    })?;
    let all = given.clone().or(kept.unwrap_or_default());
    if is_moved && all != *given {
        let given = given.names();
        let missing: Vec<_> = all.names().into_iter().filter(|it| !given.contains(it)).collect();
        return Err(Status::failed_precondition(format!(
            "the stored credentials ({}) are not sent to another scheme, host or port: give them \
             again, or remove them with --reset-credentials",
            missing.join(", ")
        )));
    }

    let is_without_tls = |stored: &String| {
        let url = receiver_url::decrypt(&settings.name, stored, key).unwrap_or_default();
        Url::parse(&url).is_ok_and(|url| url.scheme() == SMTP_WITHOUT_TLS)
    };
    if !all.password.is_empty() && settings.urls.iter().any(is_without_tls) {
        return Err(Status::invalid_argument(
            "invalid credentials: a password needs a mail server with TLS",
        ));
    }
    all.check(settings.kind())
        .map_err(|reason| Status::invalid_argument(format!("invalid credentials: {reason}")))?;
    let sealed = credentials::encrypt(&settings.name, &all, key)
        .map_err(|error| Status::failed_precondition(error.to_string()))?;
    let stays_empty = current.is_none() && sealed.is_empty();
    Ok(if stays_empty { None } else { Some(sealed) })
}

/// Whether a URL has a scheme, host and port that none of the stored ones has. Credentials that are
/// sent there would be revealed to the caller, who may not know them.
fn has_new_origin(new: &ReceiverSettings, current: &ReceiverRecord, key: Option<&DataKey>) -> bool {
    // `Url::origin` is opaque for SMTP.
    let origin = |stored: &String| {
        let url = Url::parse(&receiver_url::decrypt(&new.name, stored, key).ok()?).ok()?;
        let host = url.host_str()?.to_ascii_lowercase();
        Some((url.scheme().to_owned(), host, url.port_or_known_default()))
    };
    let stored = urls_of(current);
    let known: Vec<_> = stored.iter().filter_map(origin).collect();
    let mut added = new.urls.iter().filter(|url| !stored.contains(url));
    added.any(|url| origin(url).is_none_or(|origin| !known.contains(&origin)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pagerduty_needs_a_key_of_its_length() {
        let check = |url: &str, key: &str| check_routing_key(&[url.to_owned()], key).is_ok();
        assert!(check(PAGERDUTY_URL, &"k".repeat(32)));
        assert!(!check(PAGERDUTY_URL, "truncated"));
        assert!(!check("https://events.eu.pagerduty.com/v2/enqueue", "truncated"));
        assert!(check("https://on-call.example/v2/enqueue", "truncated"));
    }
}
