//! Admission of requests: concurrency limits and authorization.

use muster_actors::context::ServerContext;
use muster_log::caller::Who;
use muster_replica::{Call, CallError, ReadConsistency, StateRead};
use muster_state::access::AccessRule;
use muster_state::auth::principal::Principal;
use muster_state::secret::Digest;
use muster_state::{State, rpcs};
use tonic::{Request, Status};

use super::concurrency::{ConcurrencyLimit, RequestPermit};
use crate::caller::RequestTimeout;
use crate::search::Search;

pub(crate) fn suspended_token() -> Status {
    Status::failed_precondition(
        "this token is older than a restore, and works again after muster restore confirm",
    )
}

/// Admits the requests of one kind. A request must pass the access rule of its RPC, see
/// [`rpcs::RPCS`]; commands are authorized when they are applied.
#[derive(Clone, Debug)]
pub(crate) struct RequestAdmission {
    pub(crate) concurrency: ConcurrencyLimit,
    pub(crate) timeout: RequestTimeout,
    pub(crate) server: &'static ServerContext,
}

impl RequestAdmission {
    /// Acquires a concurrency permit, to be held until the response, and reads the metadata.
    ///
    /// # Errors
    /// If the concurrency limit is reached or the metadata is invalid: nothing was done.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(RequestPermit, Call), Status> {
        let permit = self.concurrency.acquire()?;
        let call = self.timeout.read_metadata(request.metadata())?;
        // The middleware `audit` sets this extension.
        let origin = request.extensions().get().cloned().unwrap_or_default();
        let call = Call { origin, ..call };
        self.refuse_suspended_token(&call)?;
        Ok((permit, call))
    }

    /// A restore is part of the first state of its group, so even a lagging replica knows of it.
    fn refuse_suspended_token(&self, call: &Call) -> Result<(), Status> {
        let Some(Who::TokenDigest(digest)) = &call.caller.who else { return Ok(()) };
        let is_suspended = self.server.reader.with_local(|state| {
            if !state.quarantine().is_active() {
                return false;
            }
            let digest = Digest::try_from(digest.as_ref()).unwrap_or_default();
            state.auth().tokens().get(&digest).is_some_and(|token| state.is_token_suspended(token))
        });
        // Clients send their token with every call.
        let is_open =
            || rpcs::find(call.origin.rpc()).is_some_and(|rpc| rpc.access == AccessRule::Open);
        if is_suspended && !is_open() {
            return Err(suspended_token());
        }
        Ok(())
    }

    /// Runs work that grows with the state outside the API's threads, until the call's deadline.
    pub(crate) async fn search<T: Send + 'static>(
        &self,
        call: &Call,
        work: impl FnOnce(&Search) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.concurrency.searches.run(call.deadline, work).await
    }

    /// The caller's principal, if it may call the RPC in this state.
    pub(crate) fn authorize(&self, state: &State, call: &Call) -> Result<Principal, Status> {
        let rule = rpcs::find(call.origin.rpc()).map_or(AccessRule::Internal, |rpc| rpc.access);
        let principal = state.authorize_caller(Some(&call.caller), rule, self.server.now());
        Ok(principal.map_err(CallError::Rejected)?)
    }

    /// The current state (linearizable) and the caller's principal, if it may call the RPC.
    pub(crate) async fn current_state(&self, call: &Call) -> Result<(State, Principal), Status> {
        let state = self.server.reader.read_linearizable_for(call).await?;
        let principal = self.authorize(&state, call)?;
        Ok((state, principal))
    }

    /// As [`RequestAdmission::current_state`], for a request whose content needs a stricter rule than its RPC.
    pub(crate) async fn current_state_under(
        &self,
        call: &Call,
        rule: AccessRule,
    ) -> Result<State, Status> {
        let state = self.server.reader.read_linearizable_for(call).await?;
        state
            .check_access(Some(&call.caller), rule, self.server.now())
            .map_err(CallError::Rejected)?;
        Ok(state)
    }

    /// The state with the consistency that the caller requests, if it may call the RPC.
    pub(crate) async fn requested_state(&self, call: &Call) -> Result<StateRead, Status> {
        let read = self.server.reader.read(call).await?;
        match self.authorize(&read.state, call) {
            // The state of an observer may lack a token or role that the caller has just received.
            Err(_) if read.age.is_some() && call.consistency == ReadConsistency::Default => {
                Ok(StateRead { state: self.current_state(call).await?.0, age: None })
            }
            authorized => authorized.map(|_| read),
        }
    }
}
