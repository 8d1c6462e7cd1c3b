//! Turns a request about a silence into changes of the stored ones. The server does that, and so
//! does the command line for a server of an earlier release.

pub mod compat;
mod end;
pub mod message;
mod set;
mod times;

use std::collections::BTreeSet;

pub use self::end::{plan_end, remaining_warning};
pub use self::set::{RECURRING_NAME, changed_entries, plan_set};
use muster_log::{RejectionKind, Silence, SilenceChange};
use muster_proto::v1::{MaintenanceWindow, SilenceResult};
use muster_replica::CallError;
use muster_state::monitoring::silences::immediate::may_be_by;
use muster_state::rejection::{self, invalid};
use muster_state::{LogTime, versions};
use tonic::Status;

/// Entries and IDs in a result.
pub const RESULT_ITEMS_MAX: usize = 100;

/// Who sends a request, and when.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub name: &'a str,
    pub now: LogTime,
}

#[derive(Debug, Default)]
pub struct SilencePlan {
    pub changes: Vec<SilenceChange>,
    /// The entries that the changes replace or end.
    pub previous: Vec<Silence>,
    removes_time: bool,
}

impl SilencePlan {
    fn remove(&mut self, old: Silence) {
        self.previous.push(old.clone());
        self.changes.push(SilenceChange { old: Some(old), new: None });
    }

    fn replace(&mut self, old: Silence, new: Silence, now: LogTime) {
        self.supersede(old.clone(), &new, now);
        self.changes.push(SilenceChange { old: Some(old), new: Some(new) });
    }

    /// Unlike a replacement, this does not fail if somebody else changes the silence meanwhile.
    fn store(&mut self, new: Silence) {
        self.changes.push(SilenceChange { old: None, new: Some(new) });
    }

    /// Notes that the `new` silence takes the place of the `old` one.
    fn supersede(&mut self, old: Silence, new: &Silence, now: LogTime) {
        self.removes_time |= times::removes_time(&old, new, now);
        self.previous.push(old);
    }

    fn stored(&self) -> impl Iterator<Item = &Silence> {
        self.changes.iter().filter_map(|change| change.new.as_ref())
    }

    /// The selector of the clusters that the plan concerns. Without one, they are its [`Self::ids`].
    pub fn selector(&self) -> Option<&str> {
        let silence = self.stored().next().or(self.previous.first())?;
        silence.clusters.is_empty().then_some(silence.selector.as_str())
    }

    pub fn ids(&self) -> BTreeSet<&str> {
        let silences = self.changes.iter().filter_map(|it| it.new.as_ref().or(it.old.as_ref()));
        silences.flat_map(|it| &it.clusters).map(String::as_str).collect()
    }

    /// The result for the clusters with these IDs, without the effects.
    pub fn result(&self, ids: &BTreeSet<&str>, now: LogTime) -> SilenceResult {
        let to_message = |silence| message::to_message(silence, now);
        SilenceResult {
            previous: self.previous.iter().take(RESULT_ITEMS_MAX).map(to_message).collect(),
            current: self.stored().take(RESULT_ITEMS_MAX).map(to_message).collect(),
            clusters: u64::try_from(ids.len()).unwrap_or(u64::MAX),
            ids: ids.iter().take(RESULT_ITEMS_MAX).map(|id| (*id).to_owned()).collect(),
            removes_time: self.removes_time,
            next_starts_local: self.stored().flat_map(|it| message::next_starts(it, now)).collect(),
            effects: None,
        }
    }
}

/// The name for people. A silence without one goes by the ID of its cluster.
pub fn shown_name(silence: &MaintenanceWindow) -> &str {
    match silence.clusters.first() {
        Some(id) if silence.name.is_empty() => id,
        Some(_) | None => &silence.name,
    }
}

/// Earlier releases omit the flag.
pub fn is_maintenance(silence: &MaintenanceWindow) -> bool {
    silence.maintenance.unwrap_or(true)
}

/// All entries of the silence to which this `entry` belongs.
fn entries_like<'a>(entry: &Silence, named: &'a [Silence]) -> Vec<&'a Silence> {
    named
        .iter()
        .filter(|it| it.has_name_of(entry) && it.is_immediate == entry.is_immediate)
        .collect()
}

/// Several silences can go by the ID of one cluster. A caller who has created one of them means that one.
fn meant_by<'a>(caller: &str, named: &'a [Silence]) -> Vec<&'a Silence> {
    let kind = |it: &Silence| (it.name.is_empty(), it.is_mute(), it.is_immediate);
    let own: BTreeSet<_> = named.iter().filter(|it| may_be_by(it, caller)).map(kind).collect();
    named.iter().filter(|it| own.is_empty() || own.contains(&kind(it))).collect()
}

fn entries_with_version<'a>(
    version: &str,
    named: &'a [Silence],
) -> Result<Vec<&'a Silence>, Status> {
    let conflict =
        || CallError::Rejected(rejection::with_subject(RejectionKind::VersionDiffers, "silence"));
    let entry = named.iter().find(|it| versions::of(*it) == version).ok_or_else(conflict)?;
    Ok(entries_like(entry, named).into_iter().filter(|it| it.author == entry.author).collect())
}

fn unknown(name: &str) -> Status {
    CallError::Rejected(rejection::with_subject(RejectionKind::MaintenanceUnknown, name)).into()
}

fn refusal(field: &str, problem: &'static str) -> Status {
    CallError::Rejected(invalid(field, problem)).into()
}
