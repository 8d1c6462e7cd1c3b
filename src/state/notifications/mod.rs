//! Receivers of notifications about the fleet, and what each one has got. The leader sends the
//! notifications, see `actors::notifier`.

mod commands;
mod deliveries;
mod failures;
mod recipients;
mod reencryption;
mod routing;

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log::record::Kind;
use muster_log::{
    ReceiverKind, ReceiverRecord, ReceiverRecords, ReceiverSettings, Rejection, RejectionKind,
    Severity,
};

pub use self::commands::{has_new_destination, resource as audited_resource};
pub use self::recipients::{recipient_view, recipients_of};
pub use self::routing::{Route, plain_events, queue_len};
use crate::events::EventLog;
use crate::fleet::Fleet;
pub use crate::incidents::addresses_of;
use crate::incidents::{IncidentHandler, Incidents};
use crate::level::{AppliedEntry, Feature};
use crate::rejection::{self, invalid};
use crate::selector::{Selector, is_label_value};
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::{LogTime, State, limits};

/// A stored URL has this prefix if it is encrypted.
pub const ENCRYPTED_URL_PREFIX: &str = "encrypted:";
/// The most bytes of an encrypted URL: the prefix, and the base64 of the URL with the overhead of
/// encryption.
pub const ENCRYPTED_URL_BYTES_MAX: usize = ENCRYPTED_URL_PREFIX.len()
    + (limits::URL_BYTES_MAX + limits::ENCRYPTION_OVERHEAD_BYTES_MAX).div_ceil(3) * 4;
/// The limit of SMTP.
const EMAIL_ADDRESS_BYTES_MAX: usize = 254;

#[derive(Clone, Debug, Default)]
pub struct Receivers(OrdMap<String, Arc<ReceiverRecord>>);

impl Receivers {
    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ReceiverRecord>> {
        self.0.values()
    }

    pub fn get(&self, name: &str) -> Option<&Arc<ReceiverRecord>> {
        self.0.get(name)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// As [`Receivers::get`]. Fails if there is no receiver with this name.
    pub fn require(&self, name: &str) -> Result<&Arc<ReceiverRecord>, Rejection> {
        self.get(name).ok_or_else(|| rejection::with_subject(RejectionKind::ReceiverUnknown, name))
    }

    fn insert(&mut self, receiver: ReceiverRecord) {
        self.0.insert(name_of(&receiver).to_owned(), Arc::new(receiver));
    }

    /// The receivers as records of a snapshot.
    pub(super) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let receivers = self.iter().map(|receiver| receiver.as_ref().clone());
        RecordChunks::of(receivers).map(|receivers| Kind::Receivers(ReceiverRecords { receivers }))
    }

    pub(super) fn load(&mut self, records: ReceiverRecords) -> Result<(), StateLoadError> {
        for receiver in records.receivers {
            let last = self.0.get_max().map(|(name, _)| name.as_str());
            if last.is_some_and(|last| last >= name_of(&receiver)) {
                return Err(StateLoadError::OrderWrong("receivers"));
            }
            self.insert(receiver);
        }
        Ok(())
    }

    /// Whether all receivers are complete and within their limits, and none refers to a future event.
    pub(super) fn is_consistent(&self, events: &EventLog) -> bool {
        let is_sound = |receiver: &Arc<ReceiverRecord>| {
            let is_ordered = receiver.failed.is_sorted_by(|one, next| one.event < next.event);
            let has_only_past_events = receiver.position <= events.last()
                && receiver.failed.iter().all(|failed| failed.event <= events.last());
            receiver
                .settings
                .as_ref()
                .is_some_and(|settings| check(settings, UrlForm::PlainOrEncrypted).is_ok())
                && receiver.failed.len() <= limits::FAILED_DELIVERIES_MAX
                && is_ordered
                && has_only_past_events
        };
        self.len() <= limits::RECEIVERS_MAX && self.iter().all(is_sound)
    }
}

pub fn name_of(receiver: &ReceiverRecord) -> &str {
    receiver.settings.as_ref().map_or("", |settings| &settings.name)
}

/// Whether an operator has paused the receiver. In contrast, `paused_until` is the delay after a failure.
pub fn is_paused(receiver: &ReceiverRecord) -> bool {
    receiver.settings.as_ref().is_some_and(|settings| settings.paused)
}

/// The URLs as they are stored, so they may be encrypted.
pub fn urls_of(receiver: &ReceiverRecord) -> &[String] {
    receiver.settings.as_ref().map_or(&[], |settings| &settings.urls)
}

/// Clears every field that deliveries change. The remaining fields are the same after a restore.
pub(super) fn clear_deliveries(receiver: &mut ReceiverRecord) {
    receiver.position = 0;
    receiver.disabled = false;
    receiver.slot = 0;
    receiver.set_failing_since(None);
    receiver.set_paused_until(LogTime::NEVER);
    receiver.set_repeated(LogTime::NEVER);
    receiver.failed.clear();
    receiver.results.clear();
    receiver.recipients.clear();
    receiver.set_skipped(None);
    receiver.skipped_severity = 0;
}

/// The forms in which a receiver's URLs may be stored. An encrypted URL has a higher size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UrlForm {
    Plain,
    PlainOrEncrypted,
}

impl UrlForm {
    fn of(state: &State) -> UrlForm {
        if !state.has(Feature::EncryptedReceiverUrls) {
            return UrlForm::Plain;
        }

        UrlForm::PlainOrEncrypted
    }
}

/// Checks the settings, except for what only a URL parser can check.
fn check(settings: &ReceiverSettings, url_form: UrlForm) -> Result<(), Rejection> {
    if settings.name.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "name"));
    }
    if !is_label_value(&settings.name) {
        return Err(invalid(
            "name",
            "it must have at most 63 letters, digits, '-', '_' and '.', and start and end with a \
             letter or digit",
        ));
    }
    let has_kind = settings.kind() != ReceiverKind::Unspecified;
    if !has_kind || settings.min_severity() == Severity::None {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "settings"));
    }

    check_urls(settings, url_form)?;
    check_regions(settings)?;
    check_email(settings)?;
    Selector::parse(&settings.selector).map(drop)
}

fn check_urls(settings: &ReceiverSettings, url_form: UrlForm) -> Result<(), Rejection> {
    match (settings.kind(), settings.urls.len()) {
        (_, 0) => return Err(rejection::with_subject(RejectionKind::FieldEmpty, "urls")),
        (ReceiverKind::Webhook, 2..) => {
            return Err(invalid("urls", "a webhook has one: add a receiver for each"));
        }
        (kind, 2..) if kind != ReceiverKind::Alertmanager => {
            return Err(invalid(
                "urls",
                "only an Alertmanager has several: add a receiver for each",
            ));
        }
        (_, count) if count > limits::RECEIVER_URLS_MAX => {
            return Err(rejection::too_many("URLs of a receiver", limits::RECEIVER_URLS_MAX));
        }
        _ => {}
    }

    for (position, url) in settings.urls.iter().enumerate() {
        let is_encrypted =
            url_form == UrlForm::PlainOrEncrypted && url.starts_with(ENCRYPTED_URL_PREFIX);
        let bytes_max = if is_encrypted { ENCRYPTED_URL_BYTES_MAX } else { limits::URL_BYTES_MAX };
        limits::check_text("url", url, bytes_max)?;
        if settings.urls.iter().take(position).any(|earlier| earlier == url) {
            return Err(invalid("urls", "the same one is given twice"));
        }
    }
    Ok(())
}

fn check_regions(settings: &ReceiverSettings) -> Result<(), Rejection> {
    if settings.regions.len() > limits::RECEIVER_REGIONS_MAX {
        return Err(rejection::too_many("regions of a receiver", limits::RECEIVER_REGIONS_MAX));
    }
    if settings.regions.iter().any(|region| region.is_empty() || !is_label_value(region)) {
        return Err(invalid("region", "it must be like a label value in Kubernetes"));
    }
    Ok(())
}

fn check_email(settings: &ReceiverSettings) -> Result<(), Rejection> {
    const FORMAT: &str = "it must be an address like ops@example.com, without a name";
    let sender = &settings.email_from;
    let recipients = &settings.email_to;
    if settings.kind() != ReceiverKind::Email {
        if sender.is_empty() && recipients.is_empty() {
            return Ok(());
        }
        return Err(invalid("from, to", "only e-mail has them"));
    }

    if sender.is_empty() || recipients.is_empty() {
        return Err(invalid("from, to", "e-mail needs a sender and at least one recipient"));
    }
    if recipients.len() > limits::RECEIVER_RECIPIENTS_MAX {
        return Err(rejection::too_many("recipients", limits::RECEIVER_RECIPIENTS_MAX));
    }
    if !is_email_address(sender) {
        return Err(invalid("from", FORMAT));
    }
    if !recipients.iter().all(|address| is_email_address(address)) {
        return Err(invalid("to", FORMAT));
    }
    Ok(())
}

/// Whether a text is an address as in RFC 5321 that needs no quotes.
fn is_email_address(text: &str) -> bool {
    let is_dot_separated = |text: &str, allowed_symbols: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || allowed_symbols.contains(it);
        text.split('.').all(|part| !part.is_empty() && part.chars().all(is_allowed))
    };
    text.split_once('@').is_some_and(|(user, domain)| {
        text.len() <= EMAIL_ADDRESS_BYTES_MAX
            && is_dot_separated(user, "!#$%&'*+-/=?^_`{|}~")
            && is_dot_separated(domain, "-")
    })
}

/// Whether these settings need [`Feature::Incidents`].
pub fn needs_incidents(settings: &ReceiverSettings) -> bool {
    // Only Alertmanager and webhooks work without incidents, and they come first in the enum.
    settings.kind() > ReceiverKind::Webhook
        || !settings.selector.is_empty()
        || settings.repeat_ms > 0
}

/// Addresses incidents to receivers, and reports the receivers that fail.
pub(crate) struct DeliveryHandler<'a> {
    pub(crate) entry: AppliedEntry,
    /// The grace period of the monitoring.
    pub(crate) grace: Duration,
    pub(crate) fleet: &'a Fleet,
    pub(crate) events: &'a mut EventLog,
    pub(crate) incidents: &'a mut Incidents,
    pub(crate) receivers: &'a mut Receivers,
}

impl DeliveryHandler<'_> {
    pub(crate) fn incident_handler(&mut self) -> IncidentHandler<'_> {
        IncidentHandler {
            entry: self.entry,
            grace: self.grace,
            arrivals: &self.fleet.arrivals,
            events: self.events,
            incidents: self.incidents,
        }
    }
}
