//! `muster.v1.Agent`. A waiting call costs nothing until the management of the fleet changes.
//!
//! A call is *idle* if it brings nothing new and has nothing to fetch. It starts with the local state,
//! and shares the reads that the replica makes while it waits. No response leaves without such a read.

use std::sync::Arc;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_actors::management::{RENEWAL_INTERVAL, Renewal, Report};
use muster_base::net::rate_limits::AttemptOutcome;
use muster_log::{AccessPart, SubmitAccess, SubmitSecrets, SyncRecord};
use muster_proto::v1::{
    SubmitAccessRequest, SubmitAccessResponse, SubmitSecretsRequest, SubmitSecretsResponse,
    SyncReport, SyncRequest, SyncResponse, agent_server,
};
use muster_replica::{Call, CallError, NotDone};
use muster_state::State;
use muster_state::secret::cluster_secret_digest;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Response, Status};

use super::client_secrets;
use super::enrollment::{client_secret_sealed, secret_digest};
use crate::caller::RequestTimeout;
use crate::middleware::admission::RequestAdmission;
use crate::middleware::concurrency::CallerLimits;
use crate::services::heartbeat::start_attempt;

/// Envoy ends a request after 15 seconds, unless its route says otherwise.
const WAIT_MAX: Duration = Duration::from_secs(12);
/// Up to this lag behind the clocks, the group's time counts as the real time.
const TIME_LAG_MAX: Duration = Duration::from_mins(1);
/// Reports that wait in the actor: half of its mailbox, so that operators still get through when all
/// agents report at once. Further ones wait here.
const REPORTS_MAX: usize = 512;
/// Parts of reports on access that are written at once. After an upgrade all agents send theirs, and a
/// heartbeat must not wait behind megabytes of them.
const ACCESS_PARTS_MAX: usize = 2;

#[derive(Clone)]
pub(crate) struct AgentService {
    server: &'static ServerContext,
    admission: RequestAdmission,
    clusters: CallerLimits<String>,
    reports: Arc<Semaphore>,
    access_parts: Arc<Semaphore>,
}

/// All that an idle call has to do.
struct IdleCall {
    renewal: Option<Renewal>,
}

impl agent_server::Agent for AgentService {
    async fn sync(
        &self,
        mut request: Request<SyncRequest>,
    ) -> Result<Response<SyncResponse>, Status> {
        // The subscription starts before the read, so that no change is missed.
        let mut changes = self.server.management_revision.subscribe();
        let (_permit, call) = self.admission.admit(&request)?;
        self.drop_claims_about_other_installation(request.get_mut());
        let arrival = Instant::now();
        let deadline = call.deadline;

        let has_quorum = changes.borrow().is_some() && self.server.reader.has_caught_up();
        let idle = if has_quorum { self.as_idle_call(request.get_ref()) } else { None };
        let SyncRequest { id, secret, .. } = request.get_ref();
        let current_state = if idle.is_some() {
            let attempt = start_attempt(self.server, &call, id)?;
            attempt.finish(AttemptOutcome::Accepted);
            None
        } else {
            Some(self.authenticate(&call, id, secret).await?)
        };
        let request = request.into_inner();
        let _share = self.clusters.acquire(request.id.clone())?;

        let wait = Duration::try_from(request.wait.unwrap_or_default())
            .map_err(|_| Status::invalid_argument("wait must not be negative"))?;
        let allowed_wait =
            self.server.reader.with_local(|state| state.agents().sync_wait(&request.id));
        let end = deadline.min(Instant::now() + wait.min(WAIT_MAX).min(allowed_wait));

        let mut has_news = false;
        if let Some(state) = current_state {
            self.store_report(call, state, &request).await?;
            has_news = self.has_news(&request)?;
        } else if let Some(renewal) = idle.and_then(|call| call.renewal) {
            self.server.management.notify(renewal);
        }

        while !has_news && Instant::now() < end {
            let stop = tokio::select! {
                () = sleep_until(end) => break,
                () = self.server.stopping.cancelled() => Some(NotDone::Stopping),
                _ = changes.changed() => changes.borrow().is_none().then_some(NotDone::NoLeader),
            };
            if let Some(reason) = stop {
                return Err(CallError::from(reason).into());
            }
            has_news = self.has_news(&request)?;
        }

        // The deadline of the call may have ended the wait.
        let read_deadline = Instant::now() + self.server.config.request_timeout;
        self.server.reader.confirm_since(arrival, read_deadline).await?;
        self.response(&request).map(Response::new)
    }

    async fn submit_secrets(
        &self,
        request: Request<SubmitSecretsRequest>,
    ) -> Result<Response<SubmitSecretsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let SubmitSecretsRequest { id, secret, .. } = request.get_ref();
        let state = self.authenticate_writer(&call, id, secret).await?;
        let SubmitSecretsRequest { id, secret, rotation, cluster_secret, client_id, client_secret } =
            request.into_inner();
        let _share = self.clusters.acquire(id.clone())?;

        let mut command = SubmitSecrets {
            agent_secret_digest: secret_digest("secret", &id, &secret)?,
            secret_digest: secret_digest("cluster_secret", &id, &cluster_secret)?,
            id,
            rotation,
            ..SubmitSecrets::default()
        };
        if !client_secret.is_empty() {
            if client_id.is_empty() {
                return Err(Status::invalid_argument("client_secret needs a client_id"));
            }
            command.client_secret_sealed =
                client_secret_sealed(self.server, &state, &client_id, &client_secret)?;
            command.client_id = client_id;
        }

        self.server.management.send(call.without_request_id(), command).await?;
        Ok(Response::new(SubmitSecretsResponse {}))
    }

    async fn submit_access(
        &self,
        request: Request<SubmitAccessRequest>,
    ) -> Result<Response<SubmitAccessResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let SubmitAccessRequest { id, secret, .. } = request.get_ref();
        self.authenticate_writer(&call, id, secret).await?;
        let SubmitAccessRequest { id, secret, digest, index, is_last, facts } =
            request.into_inner();
        let _share = self.clusters.acquire(id.clone())?;

        let turn = timeout_at(call.deadline, self.access_parts.acquire()).await;
        let _turn = turn.map_err(|_| CallError::from(NotDone::Overloaded))?;
        let command = SubmitAccess {
            agent_secret_digest: secret_digest("secret", &id, &secret)?,
            part: Some(AccessPart { cluster: id, digest, index, is_last, facts: facts.into() }),
        };
        self.server.management.send(call.without_request_id(), command).await?;
        Ok(Response::new(SubmitAccessResponse {}))
    }
}

impl AgentService {
    pub(crate) fn new(admission: RequestAdmission, clusters: CallerLimits<String>) -> AgentService {
        let timeout = RequestTimeout(admission.timeout.0.saturating_add(WAIT_MAX));
        AgentService {
            server: admission.server,
            admission: RequestAdmission { timeout, ..admission },
            clusters,
            reports: Arc::new(Semaphore::new(REPORTS_MAX)),
            access_parts: Arc::new(Semaphore::new(ACCESS_PARTS_MAX)),
        }
    }

    /// The current state, if ID and secret are valid. Failures count towards the same rate limit as
    /// heartbeats with a wrong secret.
    async fn authenticate(&self, call: &Call, id: &str, secret: &str) -> Result<State, Status> {
        let attempt = start_attempt(self.server, call, id)?;

        let deadline = call.deadline.min(Instant::now() + self.server.config.request_timeout);
        let read = self.server.reader.read_linearizable(deadline).await.map_err(Status::from);
        let state = match read {
            Ok(state) => state,
            Err(status) => {
                attempt.finish(AttemptOutcome::NotChecked);
                return Err(status);
            }
        };

        let digest = cluster_secret_digest(id, secret);
        let checked = state.agents().authenticate_agent(id, &digest).map(drop);
        let is_valid = checked.is_ok();
        attempt.finish(if is_valid { AttemptOutcome::Accepted } else { AttemptOutcome::Failed });
        checked.map_err(CallError::Rejected)?;
        Ok(state)
    }

    /// For every request with which an agent changes more than its report.
    async fn authenticate_writer(
        &self,
        call: &Call,
        id: &str,
        secret: &str,
    ) -> Result<State, Status> {
        let state = self.authenticate(call, id, secret).await?;
        match state.agents().second_agent(id, self.server.now()) {
            Some(both) => Err(Status::failed_precondition(both.to_string())),
            None => Ok(state),
        }
    }

    /// The times and locks of an agent that has moved here mean nothing to this server.
    fn drop_claims_about_other_installation(&self, request: &mut SyncRequest) {
        let is_other = |state: &State| {
            let own = &state.server().cluster_id;
            !request.installation.is_empty() && !own.is_empty() && request.installation != *own
        };
        if self.server.reader.with_local(is_other) {
            request.received = None;
            let observation = request.report.take().and_then(|report| report.observation);
            request.report = Some(SyncReport { observation, ..SyncReport::default() });
        }
    }

    /// `None` unless the secret is valid and the call is idle, as far as the local state knows.
    fn as_idle_call(&self, request: &SyncRequest) -> Option<IdleCall> {
        if self.has_news(request).ok()? {
            return None;
        }

        self.server.reader.with_local(|state| {
            let record = self.record_of(state, request);
            if record.as_ref().is_some_and(|record| !self.can_wait(state, record)) {
                return None;
            }
            Some(IdleCall { renewal: record.map(Renewal) })
        })
    }

    /// Whether the record only renews a report that is still valid at the agent's next call, which would
    /// repeat a lost renewal.
    fn can_wait(&self, state: &State, record: &SyncRecord) -> bool {
        let stored = state.fleet().get(&record.id).and_then(|cluster| cluster.health.protection());
        let Some(stored) = stored else { return false };
        let age_at_next_call = self.server.now() - stored.renewed() + WAIT_MAX + RENEWAL_INTERVAL;
        record.report.is_none() && !stored.is_superseded && age_at_next_call < stored.period()
    }

    fn record_of(&self, state: &State, request: &SyncRequest) -> Option<SyncRecord> {
        let client_secret = client_secrets::check_reported(self.server, state, request);
        state.agents().sync_record(request, client_secret, self.server.now())
    }

    /// Writes what the agent reports, if that is new or due, and waits until it is stored.
    async fn store_report(
        &self,
        call: Call,
        state: State,
        request: &SyncRequest,
    ) -> Result<(), CallError> {
        let Some(record) = self.record_of(&state, request) else { return Ok(()) };
        // The state would keep old versions of everything that changes during the wait.
        drop(state);
        let turn = timeout_at(call.deadline, self.reports.acquire()).await;
        let _turn = turn.map_err(|_| NotDone::Overloaded)?;
        self.server.management.send(call, Report(record)).await
    }

    /// Whether the local state has something that the agent has not received. Fails for a wrong secret.
    fn has_news(&self, request: &SyncRequest) -> Result<bool, Status> {
        let response = self.response(request)?;
        let received = request.received.unwrap_or_default();
        let is_other_group = !request.group.is_empty() && request.group != response.group;
        let wants_access = (request.access_request.zip(response.access))
            .is_some_and(|(known, wanted)| known != wanted.revision);
        Ok(response.revisions != Some(received) || is_other_group || wants_access)
    }

    /// Reads the local state, which is not older than the state that authenticated the call.
    fn response(&self, request: &SyncRequest) -> Result<SyncResponse, Status> {
        self.server.reader.with_local(|state| self.response_from(state, request))
    }

    fn response_from(&self, state: &State, request: &SyncRequest) -> Result<SyncResponse, Status> {
        let now = self.server.now();
        let id = &request.id;
        // The agent must see nothing that happened after its secret was replaced.
        let digest = cluster_secret_digest(id, &request.secret);
        state.agents().authenticate_agent(id, &digest).map_err(CallError::Rejected)?;
        let received = request.received.unwrap_or_default();
        let mut response =
            state.agents().sync_response(id, &received, now).ok_or(CallError::UnexpectedReply)?;
        let group_id = self.server.replica.group_id().to_string();
        response.group = state.agents().group_for_agent(&group_id, &received);
        response.installation.clone_from(&state.server().cluster_id);
        if request.wants_policies && response.policies.is_none() {
            response.policies = state.agents().unchanged_policies(id, &received);
        }

        // The agent counts the remaining time of a policy from the group's time. After a long shutdown,
        // that time stays behind until an operator accepts the clocks.
        let lag = Duration::from_micros(
            self.server.replica.real_time().0.saturating_sub(now.as_micros()),
        );
        if lag > TIME_LAG_MAX {
            let policies = response.policies.iter_mut().flat_map(|it| &mut it.policies);
            for end in policies.filter_map(|policy| policy.end.as_mut()) {
                end.seconds = end.seconds.saturating_sub_unsigned(lag.as_secs());
            }
        }
        Ok(response)
    }
}
