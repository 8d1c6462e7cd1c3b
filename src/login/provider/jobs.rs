//! Gives a job an ID token for the token of its platform (RFC 8693).
//!
//! The job passes through the same commands as a person's login, with a code that never leaves this
//! replica. So it has an account, which locks, groups and the audit log treat like any other.

use std::time::Duration;

use muster_base::secrets::entropy;
use muster_identity::connectors::ConnectorError;
use muster_identity::connectors::job::{IdentifiedJob, JobRefusal};
use muster_identity::token_exchange::{ID_TOKEN_TYPE, JWT_TYPE};
use muster_log::{Grant, IssueCode, RedeemCode, RejectionKind};
use muster_replica::CallError;
use muster_state::secret::token_digest;
use serde::Serialize;
use tokio::time::Instant;

use super::login::person_record;
use super::scopes::Scopes;
use super::tokens::{ATTEMPT_BYTES, id_lifetime_for};
use super::{Provider, ProviderView, TokenError, TokenRequest};

const SCOPE: &str = "openid email profile groups";
/// Takes the place of a redirect URI in the record of the code.
const NO_REDIRECT: &str = "urn:muster:job";
/// Fetching the issuer's keys may have used up the time of the request.
const COMMANDS_TIMEOUT: Duration = Duration::from_secs(3);
const UNIQUE_PARAMETERS: [&str; 5] =
    ["grant_type", "connector_id", "subject_token", "subject_token_type", "audience"];

/// RFC 8693, section 2.2.1.
#[derive(Serialize)]
pub struct ExchangedToken {
    access_token: String,
    issued_token_type: &'static str,
    token_type: &'static str,
    expires_in: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The token is not one of this job.
    #[error(transparent)]
    Refused(JobRefusal),
    #[error("cannot get the issuer's keys: {0}")]
    NoKeys(ConnectorError),
    #[error("{0}")]
    InvalidTarget(&'static str),
}

impl Provider {
    pub async fn exchange_token(
        &self,
        request: TokenRequest<'_>,
    ) -> Result<ExchangedToken, ExchangeError> {
        let view = self.current(request.deadline).await.map_err(TokenError::from)?;
        let view = view.ok_or(TokenError::Unavailable)?;
        check_request(&request)?;

        // Ignoring it would return a token for Muster itself.
        if !request.form.get("resource").is_empty() && request.form.get("audience").is_empty() {
            return Err(ExchangeError::InvalidTarget(
                "resource is not supported: name the cluster in audience",
            ));
        }

        let (grant, run) = self.grant_of_job(&view, &request).await?;
        let expires_in = id_lifetime_for(&view, &grant).as_secs();
        let request = TokenRequest { deadline: Instant::now() + COMMANDS_TIMEOUT, ..request };
        Ok(ExchangedToken {
            access_token: self.id_token_of(&view, grant, run, &request).await?,
            issued_token_type: ID_TOKEN_TYPE,
            token_type: "N_A",
            expires_in,
        })
    }

    /// Also returns the description of the run.
    async fn grant_of_job(
        &self,
        view: &ProviderView,
        request: &TokenRequest<'_>,
    ) -> Result<(Grant, String), ExchangeError> {
        const UNKNOWN: TokenError =
            TokenError::InvalidRequest("no connector of the type job has this ID");
        let id = request.form.get("connector_id");
        let key = self.0.server.data_key().ok_or(TokenError::Unavailable)?;
        let record = view.state.identity().connectors().get(id).ok_or(UNKNOWN)?;
        let connector = self.0.connectors.open(record, key).map_err(|_| TokenError::Unavailable)?;

        let job_connector = connector.for_jobs().ok_or(UNKNOWN)?;
        if !connector.faults().is_empty() {
            let refusal = JobRefusal::Failed(ConnectorError::AdmitsNobody);
            return Err(ExchangeError::Refused(refusal));
        }
        let identified = job_connector.identify(id, request.form.get("subject_token"));
        let IdentifiedJob { identity, run } = match identified.await {
            Ok(job) => job,
            Err(JobRefusal::Failed(error)) => return Err(ExchangeError::NoKeys(error)),
            Err(refusal) => return Err(ExchangeError::Refused(refusal)),
        };

        let person = person_record(identity, view.now, key).map_err(|_| TokenError::Unavailable)?;
        let grant = Grant {
            client_id: client_for(view, request.form.get("audience"))?,
            connector_id: id.to_owned(),
            scopes: Scopes::parse(SCOPE).into_texts(),
            person: Some(person),
            ..Grant::default()
        };
        Ok((grant, run))
    }

    async fn id_token_of(
        &self,
        view: &ProviderView,
        grant: Grant,
        run: String,
        request: &TokenRequest<'_>,
    ) -> Result<String, TokenError> {
        self.wait_after_revocation(view, &grant).await;
        let code_digest = token_digest(entropy::uuid()).to_vec();
        let redeem = RedeemCode {
            code_digest: code_digest.clone().into(),
            client_id: grant.client_id.clone(),
            redirect_uri: NO_REDIRECT.to_owned(),
            attempt: entropy::bytes::<ATTEMPT_BYTES>().to_vec().into(),
            ..RedeemCode::default()
        };
        let issue = IssueCode {
            id_source: String::new(),
            code_digest: code_digest.into(),
            grant: Some(grant),
            redirect_uri: NO_REDIRECT.to_owned(),
            job_run: run,
            ..IssueCode::default()
        };

        match self.execute(issue, request.origin, request.deadline).await {
            Ok(()) => {}
            Err(CallError::Rejected(it)) if it.kind() == RejectionKind::UserLocked => {
                return Err(TokenError::InvalidGrant("this job is locked"));
            }
            // Another rejection means a full table of codes, or a connector that was just deleted.
            Err(_) => return Err(TokenError::Unavailable),
        }
        Ok(self.grant_tokens(view, redeem, request, &Scopes::parse(SCOPE), None).await?.id_token)
    }
}

fn check_request(request: &TokenRequest<'_>) -> Result<(), TokenError> {
    let form = request.form;
    if form.has_duplicate(&UNIQUE_PARAMETERS) {
        return Err(TokenError::InvalidRequest("a parameter occurs more than once"));
    }
    if ![ID_TOKEN_TYPE, JWT_TYPE].contains(&form.get("subject_token_type")) {
        return Err(TokenError::InvalidRequest(
            "subject_token_type must be that of an ID token or a JWT",
        ));
    }
    if !["", ID_TOKEN_TYPE, JWT_TYPE].contains(&form.get("requested_token_type")) {
        return Err(TokenError::InvalidRequest("only an ID token can be requested"));
    }
    Ok(())
}

/// The only audience of the ID token: the client of that cluster, or that of Muster's own login.
fn client_for(view: &ProviderView, cluster: &str) -> Result<String, ExchangeError> {
    if !cluster.is_empty() {
        let client = view.state.people().client_of_pachd(cluster).map(str::to_owned);
        return client
            .ok_or(ExchangeError::InvalidTarget("no enrolled cluster with a login has this ID"));
    }

    let own = view.state.auth().configuration().filter(|login| login.issuer == view.issuer.text());
    let client = own.map(|login| login.client_id.clone());
    client.ok_or(ExchangeError::InvalidTarget("Muster's own login uses another identity provider"))
}
