//! `muster.v1.Notification`: receivers of notifications about the fleet.

use muster_proto::muster::log::v1::{
    self as log, ReceiverKind, ReceiverRecord, ReceiverSettings, Severity,
};
use muster_proto::muster::v1::{
    DeliveryAttempt, FailedNotification, ListReceiversRequest, ListReceiversResponse,
    NotificationReceiver, NotificationReceiverKind, ReceiverStatus, RemoveReceiverRequest,
    RemoveReceiverResponse, RetryDeliveriesRequest, RetryDeliveriesResponse, SetReceiverRequest,
    SetReceiverResponse, TestReceiverRequest, TestReceiverResponse, notification_server,
};
use tonic::{Request, Response, Status};

use super::fleet::{event_message, require_monitoring};
use crate::api::middleware::admission::RequestAdmission;
use crate::api::staleness::response_with_age;
use crate::api::status::required;
use crate::context::ServerContext;
use crate::fleet::notifications::{
    check_receiver_url, encrypt_webhook_secret, is_webhook_secret, receiver_url,
};
use crate::replica::{CallError, StateRead};
use crate::secrets::data_key::DataKey;
use crate::secrets::entropy;
use crate::state::level::Feature;
use crate::state::monitoring::events::severity_name;
use crate::state::notifications::{audited_resource, queue_len, urls_of};
use crate::state::{LogTime, State, limits};

const SEVERITIES: [Severity; 3] = [Severity::Info, Severity::Warning, Severity::Critical];

#[derive(Clone)]
pub(crate) struct NotificationService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

#[tonic::async_trait]
impl notification_server::Notification for NotificationService {
    async fn list(
        &self,
        request: Request<ListReceiversRequest>,
    ) -> Result<Response<ListReceiversResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let (key, time) = (self.server.data_key(), state.time().max(self.server.now()).to_proto());
        // The length of a queue takes a search of the events.
        let receivers = self.admission.search(&call, move |search| {
            let receivers = search.scan(state.receivers().iter());
            receivers.filter_map(|it| status_message(&state, it, key)).collect()
        });
        let response = ListReceiversResponse { receivers: receivers.await?, time };
        Ok(response_with_age(response, age))
    }

    async fn set(
        &self,
        request: Request<SetReceiverRequest>,
    ) -> Result<Response<SetReceiverResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        require_monitoring(&state)?;
        let SetReceiverRequest { receiver, mut secret, new_secret, replace } = request.into_inner();
        let receiver = receiver.ok_or_else(|| required("SetReceiverRequest", "receiver"))?;
        let mut settings = receiver_settings(receiver)?;
        settings.urls = stored_urls(&settings, &state, self.server.data_key())?;
        let is_webhook = settings.kind() == ReceiverKind::Webhook;
        if !is_webhook && (new_secret || !secret.is_empty()) {
            return Err(Status::invalid_argument("only webhooks have a secret"));
        }
        if !secret.is_empty() && !is_webhook_secret(&secret) {
            return Err(Status::invalid_argument(
                "invalid secret: it must be whsec_ and the base64 of 24 to 64 bytes",
            ));
        }
        let is_new = state.receivers().get(&settings.name).is_none();
        let mut generated = String::new();
        if is_webhook && secret.is_empty() && (is_new || new_secret) {
            generated = entropy::webhook_secret();
            secret.clone_from(&generated);
        }
        let secret_sealed = if secret.is_empty() {
            bytes::Bytes::new()
        } else {
            encrypt_webhook_secret(&settings.name, &secret, self.server.data_key())
                .map_err(|error| Status::failed_precondition(error.to_string()))?
        };
        let command = log::SetReceiver { settings: Some(settings), secret_sealed, replace };
        self.server.notifier.send(call, command).await?;
        Ok(Response::new(SetReceiverResponse { secret: generated }))
    }

    async fn remove(
        &self,
        request: Request<RemoveReceiverRequest>,
    ) -> Result<Response<RemoveReceiverResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        require_monitoring(&state)?;
        let command = log::RemoveReceiver { name: request.into_inner().name };
        self.server.notifier.send(call, command).await?;
        Ok(Response::new(RemoveReceiverResponse {}))
    }

    async fn test(
        &self,
        request: Request<TestReceiverRequest>,
    ) -> Result<Response<TestReceiverResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let name = request.into_inner().name;
        call.origin.set_action(self.server.reader.with_local(|it| audited_resource(&name, it)));
        let (state, _) = self.admission.current_state(&call).await?;
        let receiver = state.receivers().require(&name).map_err(CallError::Rejected)?;
        let results = self.server.notifications.send_test(receiver, &state).await;
        let time = self.server.now().to_proto();
        let attempts =
            results.into_iter().map(|it| DeliveryAttempt { url: it.url, time, error: it.error });
        Ok(Response::new(TestReceiverResponse { attempts: attempts.collect() }))
    }

    async fn retry(
        &self,
        request: Request<RetryDeliveriesRequest>,
    ) -> Result<Response<RetryDeliveriesResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        require_monitoring(&state)?;
        let name = request.into_inner().name;
        let failed = state.receivers().get(&name).map_or(0, |receiver| receiver.failed.len());
        let command = log::RetryDeliveries { name };
        self.server.notifier.send(call, command).await?;
        let deliveries = u64::try_from(failed).unwrap_or(u64::MAX);
        Ok(Response::new(RetryDeliveriesResponse { deliveries }))
    }
}

fn receiver_settings(receiver: NotificationReceiver) -> Result<ReceiverSettings, Status> {
    let kind = match receiver.kind() {
        NotificationReceiverKind::Unspecified => {
            return Err(required("NotificationReceiver", "kind"));
        }
        NotificationReceiverKind::Alertmanager => ReceiverKind::Alertmanager,
        NotificationReceiverKind::Webhook => ReceiverKind::Webhook,
    };
    let name = receiver.min_severity.as_str();
    let named = SEVERITIES.into_iter().find(|severity| severity_name(*severity) == name);
    let severity = if name.is_empty() { Some(Severity::Info) } else { named };
    let severity = severity.ok_or_else(|| {
        Status::invalid_argument("min_severity must be info, warning or critical")
    })?;
    Ok(ReceiverSettings {
        name: receiver.name,
        kind: kind.into(),
        urls: receiver.urls,
        min_severity: severity.into(),
        regions: receiver.regions,
        ..ReceiverSettings::default()
    })
}

/// Checks the URLs of a request, and encrypts them if the group can. A URL that `List` shows for this
/// receiver means the stored one, so that clients can send back what they have read.
fn stored_urls(
    given: &ReceiverSettings,
    state: &State,
    key: Option<&DataKey>,
) -> Result<Vec<String>, Status> {
    let name = &given.name;
    let current = state.receivers().get(name);
    let masked = current.map(|it| receiver_url::masked(it, key)).unwrap_or_default();
    let stored = current.map(|it| urls_of(it)).unwrap_or_default();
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
            url.clone()
        };
        match key.filter(|_| state.has(Feature::EncryptedReceiverUrls)) {
            Some(key) => receiver_url::encrypt(name, &url, key)
                .map_err(|error| Status::failed_precondition(error.to_string())),
            None => Ok(url),
        }
    };
    given.urls.iter().map(stored_url).collect()
}

fn status_message(
    state: &State,
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
) -> Option<ReceiverStatus> {
    let settings = receiver.settings.as_ref()?;
    let urls = receiver_url::masked(receiver, key);
    let events = state.fleet().monitoring().events();
    let kind = match settings.kind() {
        ReceiverKind::Unspecified
        | ReceiverKind::Slack
        | ReceiverKind::Teams
        | ReceiverKind::Pagerduty
        | ReceiverKind::Email
        | ReceiverKind::Watchdog => NotificationReceiverKind::Unspecified,
        ReceiverKind::Alertmanager => NotificationReceiverKind::Alertmanager,
        ReceiverKind::Webhook => NotificationReceiverKind::Webhook,
    };
    let failed = receiver.failed.iter().map(|failed| FailedNotification {
        event: events.get(failed.event).map(|event| event_message(event)),
        attempts: failed.attempts,
        next_attempt: LogTime(failed.next_us).to_proto(),
        error: failed.error.clone(),
    });
    let attempts = receiver.results.iter().filter_map(|result| {
        let (_, url) = settings.urls.iter().zip(&urls).find(|it| *it.0 == result.url)?;
        let time = LogTime(result.time_us).to_proto();
        Some(DeliveryAttempt { url: url.clone(), time, error: result.error.clone() })
    });
    Some(ReceiverStatus {
        receiver: Some(NotificationReceiver {
            name: settings.name.clone(),
            kind: kind.into(),
            urls: urls.clone(),
            min_severity: severity_name(settings.min_severity()).to_owned(),
            regions: settings.regions.clone(),
        }),
        disabled: receiver.disabled,
        queue: queue_len(receiver, state),
        failed: failed.collect(),
        attempts: attempts.collect(),
    })
}
