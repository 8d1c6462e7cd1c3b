//! The exchange of a refresh token.

use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_identity::connectors::ConnectorError;
use muster_log::{Grant, LeaseRefresh, OidcClient, Person, RefreshGrant, RefreshRecord};
use muster_replica::{ATTEMPT_TIMEOUT, CallError, CallOrigin, RETRY_DELAY};
use muster_state::LogTime;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::keys::KeyUse;
use tokio::time::Instant;

use super::scopes::Scopes;
use super::tokens::{ATTEMPT_BYTES, INVALID_GRANT};
use super::transaction::decode_refresh_token;
use super::{Provider, ProviderView, TokenError, TokenRequest, TokenResponse, login};
use muster_actors::context::connector_cache::drop_groups_of_other_connectors;

impl Provider {
    pub(super) async fn refresh_tokens(
        &self,
        view: &ProviderView,
        client: &OidcClient,
        request: &TokenRequest<'_>,
    ) -> Result<TokenResponse, TokenError> {
        let invalid_grant = TokenError::InvalidGrant(INVALID_GRANT);
        let key = self.0.server.data_key().ok_or(TokenError::Unavailable)?;
        let (grant_id, generation) =
            decode_refresh_token(request.form.get("refresh_token"), key).ok_or(invalid_grant)?;
        let now = self.0.server.now();
        let family =
            view.state.identity().refresh_tokens().get(&grant_id, now).ok_or(invalid_grant)?;
        let grant = family.grant.as_ref().ok_or(invalid_grant)?;
        if grant.client_id != client.id {
            return Err(invalid_grant);
        }
        let scopes = requested_scopes(request, grant)?;
        self.wait_for_signer(view, KeyUse::Applications, request.deadline).await?;

        let attempt = entropy::bytes::<ATTEMPT_BYTES>().to_vec().into();
        let lease =
            LeaseRefresh { grant_id: grant_id.clone(), generation, attempt, release: false };
        let needs_lease = view.state.accounts().refresh_asks_provider(grant);
        // For a used token, the state returns the result of its first use or revokes the grant.
        let is_used = generation < family.generation
            || (needs_lease && !self.take_lease(&lease, request).await?);
        let person = if is_used {
            None
        } else {
            let person = self.refresh_identity(view, family, grant, key, request.origin).await;
            if person.is_err() && needs_lease {
                let release = LeaseRefresh { release: true, ..lease };
                let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                // If this fails, the lease expires.
                let _released = self.execute(release, request.origin, deadline).await;
            }
            Some(person?)
        };

        let inheritance =
            self.check_inheritance(view, &grant.connector_id, person.as_ref(), request.origin);
        inheritance.await.map_err(|_| {
            TokenError::InvalidGrant("the user's new address has another person's roles")
        })?;
        self.extend_lock(&grant.connector_id, person.as_ref(), request.origin).await;
        let command = RefreshGrant { grant_id, generation, client_id: client.id.clone(), person };
        // The identity provider may have replaced its own refresh token, so the new one must be
        // stored even if the deadline has almost passed.
        let deadline = request.deadline.max(Instant::now() + ATTEMPT_TIMEOUT);
        self.grant_tokens(view, command, &TokenRequest { deadline, ..*request }, &scopes, None)
            .await
    }

    /// Waits until this request may ask the identity provider. False if another request, at any
    /// replica, has used the token meanwhile.
    async fn take_lease(
        &self,
        lease: &LeaseRefresh,
        request: &TokenRequest<'_>,
    ) -> Result<bool, TokenError> {
        while Instant::now() < request.deadline {
            let state = self.0.server.reader.local();
            let now = self.0.server.now();
            let family = state.identity().refresh_tokens().get(&lease.grant_id, now);
            let family = family.ok_or(TokenError::InvalidGrant(INVALID_GRANT))?;
            if lease.generation < family.generation {
                return Ok(false);
            }
            if family.lease_ends().is_none_or(|end| end <= now) {
                match self.execute(lease.clone(), request.origin, request.deadline).await {
                    Ok(()) => return Ok(true),
                    Err(CallError::Rejected(_)) => (),
                    Err(error) => return Err(error.into()),
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(TokenError::Unavailable)
    }

    /// Refreshes the identity with the connector. If the user is unknown or denied, the grant is
    /// kept: otherwise a short misconfiguration would sign all users out.
    async fn refresh_identity(
        &self,
        view: &ProviderView,
        family: &RefreshRecord,
        grant: &Grant,
        key: &DataKey,
        origin: &CallOrigin,
    ) -> Result<Person, TokenError> {
        let record = view.state.identity().connectors().get(&grant.connector_id);
        let record = record.ok_or(TokenError::InvalidGrant("the connector was deleted"))?;
        let connector =
            self.0.connectors.open(record, key).map_err(|error| refresh_error(&error))?;
        let identity = login::connector_identity(grant.person.as_ref(), grant.signed_in_us, key)
            .map_err(|_| TokenError::Unavailable)?;
        let requirements = login::requirements_of_scopes(&Scopes::stored(&grant.scopes));
        let email = identity.email.clone();
        let claimed = claims_time(view, family, grant);

        match connector.refresh(identity, requirements).await {
            Ok(Some(mut refreshed)) => {
                let connectors = view.state.identity().connectors();
                drop_groups_of_other_connectors(
                    &mut refreshed,
                    &grant.connector_id,
                    connectors,
                    key,
                );
                login::person_record(refreshed, claimed, key).map_err(|_| TokenError::Unavailable)
            }
            Ok(None)
            | Err(
                ConnectorError::Denied(_)
                | ConnectorError::PasswordExpired
                | ConnectorError::AccountExpired,
            ) => {
                // A recorded refusal ends the browser sessions. A password connector does not need
                // that, as it is asked at each use of a session. A SAML provider was not asked.
                let account = AccountRef::of_grant(grant);
                if connector.password_prompt().is_none()
                    && !connector.uses_assertions()
                    && !view.state.accounts().is_refused(account)
                {
                    self.record_refusal(account, &email, origin).await;
                }
                Err(TokenError::InvalidGrant("the identity provider no longer accepts this user"))
            }
            Err(error) => Err(refresh_error(&error)),
        }
    }
}

/// The scopes for the new tokens. A request may ask for fewer than were granted, but not for more.
fn requested_scopes(request: &TokenRequest<'_>, grant: &Grant) -> Result<Scopes, TokenError> {
    let granted = Scopes::stored(&grant.scopes);
    let scopes = match request.form.get("scope") {
        "" => granted.clone(),
        requested => Scopes::parse(requested),
    };
    if !scopes.is_subset_of(&granted) {
        return Err(TokenError::InvalidScope);
    }
    Ok(scopes)
}

/// The time of the claims after a refresh. If the identity provider is not asked, the claims keep
/// their time. Claims without a recorded time are as old as the grant.
fn claims_time(view: &ProviderView, family: &RefreshRecord, grant: &Grant) -> LogTime {
    if view.state.accounts().refresh_asks_provider(grant) {
        return view.now;
    }
    match grant.person.as_ref().map_or(0, |person| person.claimed_us) {
        0 => family.created(),
        claimed_us => LogTime::from_micros(claimed_us),
    }
}

fn refresh_error(error: &ConnectorError) -> TokenError {
    tracing::warn!(%error, "token refresh failed, the client should retry");
    TokenError::Unavailable
}
