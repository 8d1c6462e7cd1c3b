//! The section `maintenance`.

use std::collections::BTreeMap;

use muster_proto::v1::{EndMaintenanceRequest, MaintenanceWindow};
use muster_state::access::{AccessRule, INCIDENT_RESPONSE};
use muster_state::rpcs;
use muster_views::configuration::{EntryProblem, Maintenance};
use muster_views::silences::message::{log_time, to_message};
use tonic::{Code, Status};

use super::change::{Change, Outcome};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::services::fleet::silences::whole;
use crate::services::identity::IdentityService;

impl Section for Maintenance {
    const READ: AccessRule = rpcs::FLEET_READ;
    const CHANGE: AccessRule = INCIDENT_RESPONSE;
    const STORES_DECLARATION: bool = true;

    type Stored = MaintenanceWindow;

    /// A colleague's temporary silence stays theirs, although an export has it.
    fn lacks_declaration(stored: &MaintenanceWindow) -> bool {
        !stored.declared && !ends_by_itself(stored)
    }

    fn list(
        run: &DryRun<'_>,
        _: &IdentityService,
        _: Option<&BTreeMap<String, Maintenance>>,
    ) -> Result<BTreeMap<String, MaintenanceWindow>, Status> {
        let all = run.before.monitoring().planned_silences().iter();
        Ok(all.map(|it| (it.silence.name.clone(), to_message(&it.silence, run.now))).collect())
    }

    fn exported(stored: &MaintenanceWindow) -> Maintenance {
        Maintenance::of(stored)
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&MaintenanceWindow>,
    ) -> Result<Outcome, EntryProblem> {
        let change = match change(self, context.run, name, stored)? {
            Outcome::Change(change) => change,
            other @ (Outcome::Skip(_) | Outcome::Missed(_)) => return Ok(other),
        };
        if stored.is_some_and(|it| !it.declared)
            && !change.fields.is_empty()
            && !context.files.force
        {
            let text = "a silence with this name was created outside the files: choose another name, \
                or replace it with --force";
            return Ok(Outcome::Missed(text.to_owned()));
        }
        Ok(Outcome::Change(change))
    }

    fn prune(
        run: &mut DryRun<'_>,
        name: &str,
        stored: &MaintenanceWindow,
    ) -> Result<Outcome, Status> {
        if ends_by_itself(stored) && !stored.declared {
            return Ok(Outcome::spare_temporary_entry());
        }
        delete(run, name)?;
        Ok(Outcome::deletion())
    }
}

fn ends_by_itself(silence: &MaintenanceWindow) -> bool {
    silence.schedule.is_empty() && silence.end.is_some()
}

fn change(
    entry: &Maintenance,
    run: &mut DryRun<'_>,
    name: &str,
    stored: Option<&MaintenanceWindow>,
) -> Result<Outcome, EntryProblem> {
    let request = entry.request(name)?;
    let old = stored.map(Maintenance::of);
    let end = request.window.as_ref().and_then(|silence| silence.end);
    if entry.schedule.is_empty() && end.is_some_and(|end| log_time(end) <= run.now) {
        // An entry whose end has passed ends the stored silence, unless that silence recurs.
        let Some(old) = old.filter(|old| old.schedule.is_empty()) else {
            return Ok(Outcome::Skip("its end is in the past".to_owned()));
        };
        delete(run, name)?;
        let new = Maintenance { end: entry.end.clone(), ..old.clone() };
        return Ok(Outcome::Change(Change::between(Some(&old), &new)));
    }

    let started = match whole::start(run, &request) {
        Err(status) if status.code() == Code::NotFound => {
            return Ok(Outcome::Missed(status.message().to_owned()));
        }
        started => started?.response,
    };
    let new = Maintenance::of(&started.window.unwrap_or_default());
    let mut change = Change::between(old.as_ref(), &new);
    if !entry.schedule.is_empty() {
        change.notes.push(format!("next starts: {}", started.next_starts_local.join(", ")));
    }
    Ok(Outcome::Change(change))
}

fn delete(run: &mut DryRun<'_>, name: &str) -> Result<(), Status> {
    whole::end(run, &EndMaintenanceRequest { name: name.to_owned(), delete_schedule: true })
        .map(drop)
}
