//! The section `policies`.

use std::collections::BTreeMap;

use muster_log::{RemoveAccessPolicy, SetAccessPolicy};
use muster_proto::v1::{AccessPolicy, SetPolicyRequest};
use muster_state::State;
use muster_state::access::AccessRule;
use muster_state::command::ReplicatedCommand as _;
use muster_state::management::policies::Policy as StoredPolicy;
use muster_state::rpcs;
use muster_views::configuration::{EntryProblem, Policy};
use muster_views::fleet::rfc3339;
use tonic::Status;

use super::change::{Change, Outcome};
use super::leavers::{self, Corrections};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::services::identity::IdentityService;
use crate::services::management::policies;

impl Section for Policy {
    const READ: AccessRule = rpcs::FLEET_READ;
    const CHANGE: AccessRule = SetAccessPolicy::ACCESS;
    const STORES_DECLARATION: bool = true;

    type Stored = AccessPolicy;

    fn lacks_declaration(stored: &AccessPolicy) -> bool {
        !stored.declared
    }

    fn correct(state: &State, entries: &mut BTreeMap<String, Policy>, prunes: bool) -> Corrections {
        leavers::correct_policies(state, entries, prunes)
    }

    fn list(
        run: &DryRun<'_>,
        _: &IdentityService,
        _: Option<&BTreeMap<String, Policy>>,
    ) -> Result<BTreeMap<String, AccessPolicy>, Status> {
        let all = run.before.management().policies().iter();
        Ok(all.map(|policy| (policy.definition.name.clone(), policy.message())).collect())
    }

    fn exported(stored: &AccessPolicy) -> Policy {
        Policy::of(stored)
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&AccessPolicy>,
    ) -> Result<Outcome, EntryProblem> {
        let run = &mut *context.run;
        let policy = self.to_message(name)?;
        let request = SetPolicyRequest {
            policy: Some(policy.clone()),
            force: context.files.force,
            ..SetPolicyRequest::default()
        };
        run.execute(policies::command(run.before, request)?)?;

        let current = run.after.management().policies().get(name).map(StoredPolicy::message);
        if current.is_none() && stored.is_none() {
            return Ok(Outcome::Skip(format!("it has ended at {}", rfc3339(policy.end))));
        }
        let new = Policy::of(&current.unwrap_or(policy));
        let mut change = Change::between(stored.map(Policy::of).as_ref(), &new);
        // A mistaken `--prune` also counts as files without the address, so its repair must show this.
        for name in &new.principals {
            let is_added = stored.is_none_or(|it| !it.principals.contains(name));
            if is_added && run.before.management().offboardings().get(name).is_some() {
                change.notes.push(format!("{name} has a new owner, who gets these roles"));
            }
        }
        Ok(Outcome::Change(change))
    }

    fn prune(run: &mut DryRun<'_>, name: &str, stored: &AccessPolicy) -> Result<Outcome, Status> {
        if stored.end.is_some() && !stored.declared {
            return Ok(Outcome::spare_temporary_entry());
        }
        run.execute(RemoveAccessPolicy { name: name.to_owned(), keep_newer: false })?;
        Ok(Outcome::deletion())
    }
}
