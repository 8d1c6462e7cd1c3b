//! `muster.v1.Notification`: receivers of notifications about the fleet.

mod settings;

use muster_actors::context::ServerContext;
use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_log::{self as log, ReceiverKind, ReceiverRecord};
use muster_notifications::{
    TestResult, credentials, encrypt_webhook_secret, is_webhook_secret, webhook_secret,
};
use muster_proto::v1::{
    CheckReceiverResponse, DeliveryAttempt, FailedNotification, ListReceiversRequest,
    ListReceiversResponse, NotificationReceiver, ReceiverStatus, RemoveReceiverRequest,
    RemoveReceiverResponse, RetryDeliveriesRequest, RetryDeliveriesResponse, SetReceiverRequest,
    SetReceiverResponse, TestReceiverRequest, TestReceiverResponse, notification_server,
};
use muster_replica::staleness::response_with_age;
use muster_replica::status::required;
use muster_replica::{Call, CallError, StateRead, receiver_url};
use muster_state::incidents::ReceiverSet;
use muster_state::notifications::{
    audited_resource, has_new_destination, name_of, queue_len, recipients_of, urls_of,
};
use muster_state::{LogTime, State, versions};
use muster_system::saturating_cast;
use muster_views::configuration::{Kind as _, Receiver};
use tonic::{Request, Response, Status};

use self::settings::StoredCredentials;
use super::fleet::event_message;
use crate::dry_run::DryRun;
use crate::middleware::admission::RequestAdmission;
use crate::{coverage, repetition};

/// Stands for a generated secret in a stored response, which is not encrypted.
const GENERATED: &str = "generated";

#[derive(Clone)]
pub(crate) struct NotificationService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl NotificationService {
    /// Stores a test as the receiver's last attempt, so that its state shows the result.
    async fn record_test(
        &self,
        call: &Call,
        state: &State,
        receiver: &ReceiverRecord,
        results: &[TestResult],
    ) {
        for (url, result) in urls_of(receiver).iter().zip(results) {
            let error = result.error.clone();
            // The state sets the time.
            let result = log::DeliveryResult { url: url.clone(), time_us: 0, error };
            for recipient in recipients_of(receiver, state) {
                let command = log::RecordDeliveries {
                    name: name_of(receiver).to_owned(),
                    id: receiver.id,
                    result: Some(result.clone()),
                    recipient,
                    ..log::RecordDeliveries::default()
                };
                let own_call = Call::internal(log::Internal::LicenseServer, call.deadline);
                // The sample was sent, so the caller must get the result in any case.
                if let Err(error) = self.server.notifier.send(own_call, command).await {
                    tracing::warn!(%error, "cannot store the result of a receiver's test");
                    return;
                }
            }
        }
    }
}

impl notification_server::Notification for NotificationService {
    async fn list(
        &self,
        request: Request<ListReceiversRequest>,
    ) -> Result<Response<ListReceiversResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let key = self.server.data_key();
        let now = self.server.time_of(&state, age);
        // The length of a queue takes a search of the events.
        let receivers = self.admission.search(&call, move |search| {
            let receivers = search.scan(state.receivers().iter());
            receivers.filter_map(|it| status_message(&state, it, key, now)).collect()
        });
        let response = ListReceiversResponse { receivers: receivers.await?, time: now.to_proto() };
        Ok(response_with_age(response, age))
    }

    async fn set(
        &self,
        request: Request<SetReceiverRequest>,
    ) -> Result<Response<SetReceiverResponse>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let key = self.server.data_key();
        let (command, generated) = command(request.into_inner(), &state, key)?;
        let current = command.settings.as_ref().and_then(|it| state.receivers().get(&it.name));

        // The command stands for the request, whose digest would allow guessing its credentials.
        let mut comparable = command.clone();
        if !generated.is_empty() {
            comparable.secret_sealed.clear();
        }
        if let Some(mut first) =
            repetition::first_response::<SetReceiverResponse>(&mut call, &state, &comparable)
        {
            if first.secret == GENERATED {
                let secrets =
                    current.and_then(|it| webhook_secret::decrypt(it, key, state.time()).ok());
                first.secret = secrets.into_iter().flatten().next().unwrap_or_default();
            }
            return Ok(Response::new(first));
        }

        let moved = current.filter(|it| has_new_destination(&command, it));
        let open_incidents =
            moved.map_or(0, |it| state.incidents().unfinished(ReceiverSet::of(it)));
        let secret = if generated.is_empty() { String::new() } else { GENERATED.to_owned() };
        let call = repetition::with_response(call, &SetReceiverResponse { secret, open_incidents });
        self.server.notifier.send(call, command).await?;
        Ok(Response::new(SetReceiverResponse { secret: generated, open_incidents }))
    }

    async fn check(
        &self,
        request: Request<SetReceiverRequest>,
    ) -> Result<Response<CheckReceiverResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let key = self.server.data_key();
        let (command, _) = command(request.into_inner(), &state, key)?;
        let name = command.settings.as_ref().map_or("", |it| it.name.as_str());
        // The response confirms a guessed secret, so the audit log has every call.
        call.origin.set_action(audited_resource(name, &state));

        let planned = command.clone();
        let rehearse =
            |run: &mut DryRun<'_>| run.execute(planned).map(|()| run.after.receivers().clone());
        let receivers = self.admission.dry_run(&call, &state, rehearse).await?;

        let new = receivers.require(name).map_err(CallError::Rejected)?;
        let old = state.receivers().get(name).cloned().unwrap_or_default();
        Ok(Response::new(CheckReceiverResponse {
            receiver: masked_message(new, key),
            changed_secrets: changed_secrets(&old, new).map(str::to_owned).collect(),
        }))
    }

    async fn remove(
        &self,
        request: Request<RemoveReceiverRequest>,
    ) -> Result<Response<RemoveReceiverResponse>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        if let Some(response) = repetition::first_response(&mut call, &state, request.get_ref()) {
            return Ok(Response::new(response));
        }
        let command = log::RemoveReceiver { name: request.into_inner().name };
        let receiver = state.receivers().get(&command.name);
        let open_incidents =
            receiver.map_or(0, |it| state.incidents().unfinished(ReceiverSet::of(it)));
        let response = RemoveReceiverResponse { open_incidents };
        self.server.notifier.send(repetition::with_response(call, &response), command).await?;
        Ok(Response::new(response))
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
        self.record_test(&call, &state, receiver, &results).await;

        let time = self.server.now().to_proto();
        let attempts =
            results.into_iter().map(|it| DeliveryAttempt { url: it.url, time, error: it.error });
        Ok(Response::new(TestReceiverResponse { attempts: attempts.collect() }))
    }

    async fn retry(
        &self,
        request: Request<RetryDeliveriesRequest>,
    ) -> Result<Response<RetryDeliveriesResponse>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        if let Some(response) = repetition::first_response(&mut call, &state, request.get_ref()) {
            return Ok(Response::new(response));
        }
        let name = request.into_inner().name;
        let failed = state.receivers().get(&name).map_or(0, |receiver| receiver.failed.len());
        let command = log::RetryDeliveries { name };
        let response = RetryDeliveriesResponse { deliveries: saturating_cast::<u64>(failed) };
        self.server.notifier.send(repetition::with_response(call, &response), command).await?;
        Ok(Response::new(response))
    }
}

/// The command for a request, and the secret of a webhook if one is generated.
pub(super) fn command(
    request: SetReceiverRequest,
    state: &State,
    key: Option<&DataKey>,
) -> Result<(log::SetReceiver, String), Status> {
    let SetReceiverRequest {
        receiver,
        mut secret,
        new_secret,
        replace,
        credentials,
        reset_credentials,
        if_version,
    } = request;
    let receiver = receiver.ok_or_else(|| required("SetReceiverRequest", "receiver"))?;
    let mut settings = settings::from_message(receiver)?;
    let current = state.receivers().get(&settings.name).and_then(|it| it.settings.as_ref());
    versions::check("receiver", current, &if_version).map_err(CallError::Rejected)?;
    let given = settings::given_credentials(credentials.unwrap_or_default())?;
    settings::check_routing_key(&settings.urls, &given.routing_key)?;

    settings::check_new_addresses(&settings, state)?;
    settings.urls = settings::stored_urls(&settings, state, key)?;
    let stored = if replace && !reset_credentials {
        StoredCredentials::Keep
    } else {
        StoredCredentials::Remove
    };
    let credentials_sealed = settings::sealed_credentials(&settings, &given, stored, state, key)?;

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
        encrypt_webhook_secret(&settings.name, &secret, key)
            .map_err(|error| Status::failed_precondition(error.to_string()))?
    };

    let command = log::SetReceiver {
        settings: Some(settings),
        secret_sealed,
        replace,
        credentials_sealed,
        if_version,
    };
    Ok((command, generated))
}

pub(crate) fn masked_message(
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
) -> Option<NotificationReceiver> {
    Some(settings::to_message(receiver.settings.as_ref()?, receiver_url::masked(receiver, key)))
}

pub(super) fn credential_names(
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
) -> Vec<&'static str> {
    credentials::decrypt(receiver, key).map_or_else(|_| vec!["unreadable"], |it| it.names())
}

pub(super) fn changed_secrets(
    old: &ReceiverRecord,
    new: &ReceiverRecord,
) -> impl Iterator<Item = &'static str> {
    let secrets = [
        ("urls", urls_of(new) != urls_of(old)),
        ("credentials", new.credentials_sealed != old.credentials_sealed),
        ("secret", new.secret_sealed != old.secret_sealed),
    ];
    secrets.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name)
}

fn status_message(
    state: &State,
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
    now: LogTime,
) -> Option<ReceiverStatus> {
    let settings = receiver.settings.as_ref()?;
    let urls = receiver_url::masked(receiver, key);
    let events = state.events();
    let credentials = credential_names(receiver, key);
    let paused_until = receiver.paused_until();
    let is_delayed = paused_until > now && !receiver.disabled;

    let failed = receiver.failed.iter().map(|failed| FailedNotification {
        event: events.get(failed.event).map(|event| event_message(event)),
        attempts: failed.attempts,
        next_attempt: failed.next().and_then(LogTime::to_proto),
        error: failed.error.clone(),
    });
    let attempts = receiver.results.iter().filter_map(|result| {
        let (_, url) = settings.urls.iter().zip(&urls).find(|it| *it.0 == result.url)?;
        let time = result.time().to_proto();
        Some(DeliveryAttempt { url: url.clone(), time, error: result.error.clone() })
    });

    Some(ReceiverStatus {
        receiver: Some(settings::to_message(settings, urls.clone())),
        version: versions::of(settings),
        declared: Receiver::is_declared(state, &settings.name),
        clusters: coverage::count_clusters(state, receiver),
        warnings: coverage::receiver_gaps(state, receiver),
        disabled: receiver.disabled,
        queue: queue_len(receiver, state),
        failed: failed.collect(),
        attempts: attempts.collect(),
        credentials: credentials.into_iter().map(str::to_owned).collect(),
        next_attempt: if is_delayed { paused_until.to_proto() } else { None },
    })
}
