//! Turns a request about a silence into changes of the stored ones.

mod choice;
mod end;
mod set;
mod times;

use std::collections::BTreeSet;

use muster_state::LogTime;
use muster_state::fleet::silence::Silence;

pub use self::choice::Choice;
pub use self::end::Ending;
pub use self::set::{Edit, RECURRING_NAME};
pub use self::times::{Length, kept_occurrence};

/// Who sends a request, and when.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub name: &'a str,
    pub now: LogTime,
}

/// A change fails if `old` is no longer stored. `new` replaces a silence with the same name.
#[derive(Debug)]
pub struct Change {
    pub old: Option<Silence>,
    pub new: Option<Silence>,
}

#[derive(Debug, Default)]
pub struct SilencePlan {
    pub changes: Vec<Change>,
    /// The entries that the changes replace or end.
    pub previous: Vec<Silence>,
    pub removes_time: bool,
}

impl SilencePlan {
    /// Ends a silence, or leaves only the `rest` of it.
    fn end(&mut self, old: Silence, rest: Option<Silence>) {
        self.previous.push(old.clone());
        self.changes.push(Change { old: Some(old), new: rest });
    }

    fn replace(&mut self, old: Silence, new: Silence, now: LogTime) {
        self.supersede(old.clone(), &new, now);
        self.changes.push(Change { old: Some(old), new: Some(new) });
    }

    fn store(&mut self, new: Silence) {
        self.changes.push(Change { old: None, new: Some(new) });
    }

    /// Notes that the `new` silence takes the place of the `old` one.
    fn supersede(&mut self, old: Silence, new: &Silence, now: LogTime) {
        self.removes_time |= times::removes_time(&old, new, now);
        self.previous.push(old);
    }

    pub fn stored(&self) -> impl Iterator<Item = &Silence> {
        self.changes.iter().filter_map(|change| change.new.as_ref())
    }

    /// The selector of the clusters that the plan concerns. Without one, they are its [`Self::ids`].
    pub fn selector(&self) -> Option<&str> {
        self.stored().next().or(self.previous.first())?.selector()
    }

    pub fn ids(&self) -> BTreeSet<&str> {
        let silences = self.changes.iter().filter_map(|it| it.new.as_ref().or(it.old.as_ref()));
        silences.flat_map(Silence::ids).map(String::as_str).collect()
    }
}

/// The entry for only some of its clusters; `None` if that leaves none.
fn part_for(entry: &Silence, is_wanted: impl Fn(&String) -> bool) -> Option<Silence> {
    let ids: Vec<String> = entry.ids().iter().filter(|id| is_wanted(id)).cloned().collect();
    (!ids.is_empty()).then(|| entry.for_clusters(ids))
}

/// A name that no other silence has.
pub fn generated_name() -> String {
    let [first, second, third] = muster_base::secrets::entropy::bytes::<3>();
    format!("silence-{first:02x}{second:02x}{third:02x}")
}
