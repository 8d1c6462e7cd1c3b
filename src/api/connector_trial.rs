//! Tests a changed connector at its provider, so that one that works is not replaced by one that fails. If the
//! stored one fails too, nothing is refused, because an outage must never block a repair.

use muster_actors::context::ServerContext;
use muster_identity::connectors::directory::{AccountStatus, KnownAccount, LookupScope};
use muster_identity::connectors::{Connector, ConnectorError};
use muster_identity::validation::{self, CheckedConnector};
use muster_proto::v1::{Effect, EffectKind};
use muster_state::State;
use muster_state::identity::accounts::AccountRef;

use crate::effects::named;
use crate::guards;
use crate::services::identity::connectors::issuer;

/// One administrator who remains is enough.
const ADMINISTRATORS_MAX: usize = 20;

pub(crate) struct Trial {
    /// For whoever makes the change.
    pub(crate) notes: Vec<String>,
    /// Present if the stored connector passes, and the new one does not.
    pub(crate) regression: Option<Effect>,
}

/// `after` is the state with all changes of the plan.
pub(crate) async fn run(
    server: &ServerContext,
    before: &State,
    after: &State,
    new: &CheckedConnector,
) -> Trial {
    let id = &new.record.id;
    let (failure, mut notes) = Box::pin(test(after, id, &new.connector)).await;
    let Some(reason) = failure else { return Trial { notes, regression: None } };
    notes.insert(0, format!("check failed: {reason}"));

    let stored =
        before.identity().connectors().get(id).and_then(|record| server.open_connector(record));
    let Some(stored) = stored else { return Trial { notes, regression: None } };
    if Box::pin(test(before, id, &stored)).await.0.is_some() {
        notes.push(
            "the stored connector fails its check too, so this does not stop the change".to_owned(),
        );
        return Trial { notes, regression: None };
    }
    let effect = Effect { reason, needs_consent: true, ..named(EffectKind::ConnectorFails, id) };
    Trial { notes, regression: Some(effect) }
}

/// The first failure, and the warnings.
async fn test(state: &State, id: &str, connector: &Connector) -> (Option<String>, Vec<String>) {
    let callback = validation::callback_url(issuer(state));
    let report = connector.check(callback.as_deref(), None).await;
    let mut failure =
        report.steps.into_iter().find_map(|step| Some(format!("{}: {}", step.action, step.error?)));
    if failure.is_none() && loses_administrators(state, id, connector).await {
        failure = Some("its searches find none of the administrators with their groups".to_owned());
    }
    (failure, report.warnings)
}

/// Only a directory can be asked about users without their logins.
async fn loses_administrators(state: &State, id: &str, connector: &Connector) -> bool {
    let all: Vec<_> = guards::administrator_accounts(state).collect();
    if all.is_empty() || all.iter().any(|account| AccountRef::of_row(account).connector != id) {
        return false;
    }

    let known = all.into_iter().take(ADMINISTRATORS_MAX).map(KnownAccount::of).collect();
    let found = match connector.look_up(known, LookupScope::Groups).await {
        Ok(found) => found,
        // The search account sees no user or no member.
        Err(ConnectorError::InvalidResponse(_)) => return true,
        Err(_) => return false,
    };
    !found.accounts.iter().any(|(status, _)| {
        let AccountStatus::Present { email, groups } = status else { return false };
        guards::is_administrator(state, email, groups.as_deref().unwrap_or_default())
    })
}
