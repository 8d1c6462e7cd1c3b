//! The leader's part in signing out users without an account.

use muster_log::{Absence, Connector, Finding, Internal, RecordFindings, SignOutUsers};
use muster_replica::CallError;
use muster_state::directory::findings::is_absent;
use muster_state::identity::accounts::AccountRef;
use muster_state::level::Feature;
use muster_state::{State, limits};

use crate::context::ServerContext;
use crate::own_call;

/// Starts the next batch in each cluster that has confirmed its last one.
pub(super) async fn propose_due(server: &ServerContext) -> Result<(), CallError> {
    let state = server.reader.local();
    let followed = server.followed_connectors(&state);
    if !state.has(Feature::ExactIdentities) || followed.is_empty() {
        return Ok(());
    }

    for (cluster, users) in server.reported.due_sign_outs(&state) {
        if !state.is_ready_for_sign_outs(&cluster) {
            continue;
        }
        let batch = users.iter().take(limits::SIGN_OUTS_PER_COMMAND_MAX);
        let users: Vec<String> = batch.map(|user| user.principal().to_owned()).collect();
        tracing::info!(cluster, count = users.len(), "signing out users without an account");
        let command = SignOutUsers { cluster, users };
        server.proposer().execute(own_call(Internal::AuthServer), command).await?;
    }

    for connector in &followed {
        delete_reported_accounts(server, &state, &connector.record).await?;
    }
    Ok(())
}

/// Deletes some of the unlocked accounts that feature level 6 has built from addresses. The state deletes
/// such an account when it is not found.
async fn delete_reported_accounts(
    server: &ServerContext,
    state: &State,
    connector: &Connector,
) -> Result<(), CallError> {
    let reported = state.accounts_at(&connector.id).filter(|it| it.is_reported && !is_absent(it));
    let findings = reported.take(limits::REPORTED_USERS_PER_COMMAND_MAX).map(|account| Finding {
        user_id: AccountRef::of_row(account).user_id.to_owned(),
        absence: Absence::NotFound.into(),
        ..Finding::default()
    });
    let command = RecordFindings {
        connector_id: connector.id.clone(),
        connector_version: connector.version,
        asked_us: state.time().0,
        findings: findings.collect(),
        ..RecordFindings::default()
    };

    // The brake must see the findings of a round together, so this waits for their end.
    if command.findings.is_empty() || state.directory_status(&connector.id).expects_more {
        return Ok(());
    }
    server.proposer().execute(own_call(Internal::AuthServer), command).await
}
