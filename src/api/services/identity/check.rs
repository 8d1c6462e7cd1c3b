//! Checks a stored or a planned connector against its identity provider, and lists the results.

use std::time::Duration;

use muster_actors::directory::scan::DirectoryScan;
use muster_identity::connectors::CheckReport;
use muster_identity::validation;
use muster_proto::v1::check_connector_response::{Step, User};
use muster_proto::v1::{
    CheckConnectorRequest, CheckConnectorResponse, ConnectorState, ListConnectorStatesRequest,
    ListConnectorStatesResponse, Removal, Removals,
};
use muster_replica::health::Declared;
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::identity::connectors as stored;
use muster_state::management::sign_outs::SignOutDelay;
use muster_state::{LogTime, State};
use tokio::time::Instant;
use tonic::{Response, Status};

use super::connectors::{issuer, warnings};
use super::{ID_NOT_FOUND, IdentityService, RpcResult, with_warnings};
use crate::owners::refuse_if_owned;
use crate::services::management::directories::{limited, removal_at};

const PREVIEW_TIME_MAX: Duration = Duration::from_secs(30);

impl IdentityService {
    pub(crate) async fn check_connector(
        &self,
        call: Call,
        request: CheckConnectorRequest,
    ) -> RpcResult<CheckConnectorResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let given = request.connector;
        let given = given.ok_or_else(|| required("CheckConnectorRequest", "Connector"))?;
        let has_config = validation::config_text(&given).is_some();
        // A caller that cannot create connectors must not make the server contact other hosts.
        if has_config {
            let text = "only stored connectors can be checked";
            refuse_if_owned(self.server, &Declared::Connectors, text)?;
        }

        let complete = match state.identity().connectors().get(&given.id) {
            Some(current) => self.merge(given, current)?,
            None if given.r#type.is_empty() && !has_config => {
                return Err(Status::not_found(ID_NOT_FOUND));
            }
            None => given,
        };
        let checked = self.validate(complete)?;
        self.require_no_faults(&state, &checked)?;
        stored::check(&checked.record).map_err(CallError::Rejected)?;
        let user = (!request.user.is_empty()).then_some(request.user.as_str());
        if user.is_some() && !checked.connector.can_search_users() {
            return Err(Status::invalid_argument(
                "only ldap and atlassian-crowd connectors can search a user",
            ));
        }

        let source = if has_config { " (not stored)" } else { "" };
        let searched = user.map_or_default(|user| format!(" user:{user}"));
        call.origin.set_action(format!("connector:{}{source}{searched}", checked.record.id));
        let mut warnings = warnings(&state, &checked);
        let callback = validation::callback_url(issuer(&state));
        let report = checked.connector.check(callback.as_deref(), user).await;
        let id = &checked.record.id;
        let stored = state.identity().connectors().get(id);
        if let Some(stored) = stored
            && !has_config
            && user.is_none()
        {
            self.server.connector_states.record(stored, &report, self.server.now());
        }
        warnings.extend(report.warnings.iter().map(|it| format!("connector {id}: {it}")));

        let mut response = response(report);
        response.stops_following = self.stops_following(stored, &checked);
        if let Some(change) = self.totp_change(stored, &checked) {
            change.clone_into(&mut response.totp_change);
        }
        let works = response.steps.iter().all(|step| step.error.is_empty());
        if request.find_removals && works && checked.connector.can_look_up() {
            let scan = DirectoryScan {
                state: &state,
                id,
                connector: &checked.connector,
                now: self.server.now(),
            };
            response.removals = Box::pin(self.find_removals(&scan, &call, &mut warnings)).await;
        }
        let has_directory =
            checked.connector.can_look_up() || checked.connector.directory().is_followed();
        if request.find_removals && has_directory {
            response.sign_outs = Some(self.find_sign_outs(&state));
        }
        Ok(with_warnings(response, warnings))
    }

    fn find_sign_outs(&self, state: &State) -> Removals {
        let outstanding = self.server.reported.outstanding_sign_outs(state).into_iter();
        let planned = outstanding.filter(|it| it.delay != SignOutDelay::OtherProvider);
        limited(planned.map(|it| Removal {
            address: it.user.address().to_owned(),
            reason: format!("known only to the cluster {}", it.cluster),
            ..Removal::default()
        }))
    }

    /// None if nobody has signed in through the connector, or if nothing can be said.
    async fn find_removals(
        &self,
        scan: &DirectoryScan<'_>,
        call: &Call,
        warnings: &mut Vec<String>,
    ) -> Option<Removals> {
        let DirectoryScan { state, id, .. } = scan;
        state.accounts().accounts_at(id).next()?;

        let now = Instant::now();
        let time = (call.deadline - now) * 3 / 4;
        let preview = scan.preview(now + time.min(PREVIEW_TIME_MAX)).await;
        if preview.unreadable > 0 {
            warnings.push(format!(
                "connector {id}: the search account cannot read userAccountControl of {} user(s), \
                 so disabling them would not revoke their access",
                preview.unreadable
            ));
        }
        if let Some(error) = preview.error {
            warnings.insert(0, format!("connector {id}: not all accounts were checked: {error}"));
            if preview.findings.is_empty() {
                return None;
            }
        }

        let found = self.server.now();
        Some(limited(preview.findings.iter().filter_map(|it| removal_at(state, id, it, found))))
    }

    pub(crate) async fn list_connector_states(
        &self,
        call: Call,
        _: ListConnectorStatesRequest,
    ) -> RpcResult<ListConnectorStatesResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let states = state.identity().connectors().iter().filter_map(|connector| {
            let result = self.server.connector_states.result(connector)?;
            let expiry = result.certificate_expires_at.map(LogTime::from_seconds);
            Some(ConnectorState {
                id: connector.id.clone(),
                error: result.error.unwrap_or_default(),
                checked_at: result.checked.to_proto(),
                certificate_expires_at: expiry.and_then(LogTime::to_proto),
            })
        });
        Ok(Response::new(ListConnectorStatesResponse { states: states.collect() }))
    }
}

fn response(report: CheckReport) -> CheckConnectorResponse {
    let steps = report.steps.into_iter().map(|step| Step {
        action: step.action,
        error: step.error.map_or_default(|error| error.to_string()),
    });
    let user = report.user.map(|user| User { email: user.email, groups: user.groups });
    CheckConnectorResponse { steps: steps.collect(), user, ..CheckConnectorResponse::default() }
}
