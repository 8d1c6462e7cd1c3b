//! Runs the real commands of a request on a copy of the state, with the caller's permissions. That gives
//! the effects of a plan, and the checks before a change that takes several log entries.

use std::collections::BTreeSet;

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Internal, Rejection};
use muster_proto::v1::{Effect, EffectKind, Effects, Warning};
use muster_replica::{Call, CallError};
use muster_state::access::AccessRule;
use muster_state::auth::bindings::Resource;
use muster_state::command::ReplicatedCommand;
use muster_state::{LogTime, State, rpcs};
use tonic::Status;

use crate::declarations;
use crate::effects::{Comparison, named};
use crate::middleware::admission::RequestAdmission;
use crate::plan_warnings::warnings_of_change;
use crate::search::Search;

/// Nobody reads more of them.
const WARNINGS_MAX: usize = 100;

pub(crate) struct DryRun<'a> {
    pub(crate) search: &'a Search,
    pub(crate) now: LogTime,
    pub(crate) before: &'a State,
    /// The state after the commands that were executed so far.
    pub(crate) after: State,
    /// They become a part of the effects.
    pub(crate) warnings: Vec<Warning>,
    caller: Caller,
    /// For the files of `muster apply`: the commands so far, which the server executes in its own name.
    of_files: Option<Vec<Kind>>,
}

/// A point to which a dry run of files can return.
pub(crate) struct Checkpoint {
    state: State,
    commands: usize,
    warnings: usize,
}

impl RequestAdmission {
    pub(crate) async fn dry_run<T: Send + 'static>(
        &self,
        call: &Call,
        state: &State,
        work: impl FnOnce(&mut DryRun<'_>) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let before = state.for_rehearsal(self.server.now());
        let caller = call.caller.clone();
        let server = self.server;
        let votes = self.server.votes();
        let run = move |search: &Search| {
            let mut run = DryRun {
                search,
                now: before.time(),
                after: before.clone(),
                before: &before,
                warnings: Vec::new(),
                caller,
                of_files: None,
            };
            let result = work(&mut run)?;
            server.check_owners(&votes, &before, &run.after)?;
            Ok(result)
        };
        Box::pin(self.search(call, run)).await?
    }
}

impl DryRun<'_> {
    pub(crate) fn execute(&mut self, command: impl ReplicatedCommand) -> Result<(), Status> {
        self.execute_kind(command.into())
    }

    pub(crate) fn execute_kind(&mut self, kind: Kind) -> Result<(), Status> {
        let Some(commands) = &mut self.of_files else {
            return Ok(self.after.rehearse(&self.caller, kind).map_err(CallError::Rejected)?);
        };
        let server = Caller { who: Some(Who::Internal(Internal::AuthServer.into())) };
        self.after.rehearse(&server, kind.clone()).map_err(CallError::Rejected)?;
        commands.push(kind);
        Ok(())
    }

    /// From now on, commands are recorded and not authorized. The planner must do that.
    pub(crate) fn plan_files(&mut self) {
        self.of_files = Some(Vec::new());
    }

    pub(crate) fn is_of_files(&self) -> bool {
        self.of_files.is_some()
    }

    pub(crate) fn executed(&self) -> &[Kind] {
        self.of_files.as_deref().unwrap_or_default()
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        let state = self.after.clone();
        Checkpoint { state, commands: self.executed().len(), warnings: self.warnings.len() }
    }

    pub(crate) fn return_to(&mut self, checkpoint: Checkpoint) {
        self.after = checkpoint.state;
        self.warnings.truncate(checkpoint.warnings);
        if let Some(commands) = &mut self.of_files {
            commands.truncate(checkpoint.commands);
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// None without auth.
    pub(crate) fn caller_subject(&self) -> Option<&str> {
        Some(&self.before.authenticate(Some(&self.caller), self.now).ok()?.subject)
    }

    pub(crate) fn check_access(&self, rule: AccessRule) -> Result<(), Rejection> {
        self.before.check_access(Some(&self.caller), rule, self.now)
    }

    /// The caller's name, as the author of a silence.
    pub(crate) fn author(&self) -> Result<String, Status> {
        let is_checked_later = self.of_files.is_some();
        let rule = if is_checked_later {
            AccessRule::TokenIfAuthOn
        } else {
            rpcs::FLEET_SET_SILENCE.access
        };
        Ok(self.before.caller_name(&self.caller, rule).map_err(CallError::Rejected)?)
    }

    pub(crate) fn may_call(&self, path: &str) -> bool {
        rpcs::find(path).is_some_and(|rpc| self.check_access(rpc.access).is_ok())
    }

    pub(crate) fn effects(&self) -> Effects {
        self.effects_on(self.before.fleet().iter().map(|(id, _)| id))
    }

    /// Muster's own registration is no cluster of the fleet, and counts in no plan.
    pub(crate) fn effects_on<'a>(&self, ids: impl Iterator<Item = &'a str>) -> Effects {
        let mut comparison = Comparison::new(self.before, &self.after);
        if self.may_call(rpcs::NOTIFICATION_LIST.path) {
            comparison.include_receivers();
        }
        let is_own = |id| self.before.fleet().get(id).is_some_and(|it| it.is_own_registration(id));
        for id in self.search.scan(ids).filter(|id| !is_own(id)) {
            comparison.add_cluster(id);
        }

        let mut effects = comparison.into_effects();
        effects.effects.extend(self.ended_own_roles());

        let warnings = &mut effects.warning_details;
        warnings.extend(warnings_of_change(self.before, &self.after, &effects.effects));
        warnings.extend_from_slice(&self.warnings);
        if self.of_files.is_none() {
            warnings.extend(declarations::changed(self.before, &self.after));
        }
        let mut seen = BTreeSet::new();
        warnings.retain(|warning| seen.insert((warning.kind, warning.text.clone())));
        warnings.truncate(WARNINGS_MAX);
        effects.warnings = warnings.iter().map(|warning| warning.text.clone()).collect();
        effects
    }

    fn ended_own_roles(&self) -> Option<Effect> {
        let caller = self.caller_subject()?;
        let roles_in = |state: &State| -> BTreeSet<&str> {
            state.auth().roles_on(&Resource::Cluster, caller).iter().map(|role| role.name).collect()
        };
        let remaining = roles_in(&self.after);
        let ended: Vec<String> =
            roles_in(self.before).difference(&remaining).map(|role| (*role).to_owned()).collect();

        if ended.is_empty() || remaining.contains("clusterAdmin") {
            return None;
        }
        Some(Effect { roles: ended, needs_consent: true, ..named(EffectKind::OwnRolesEnd, caller) })
    }
}
