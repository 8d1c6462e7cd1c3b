//! The table of offboardings. [`crate::people::offboarding`] has their rules.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::Offboarding;

use crate::auth::user_name::UserName;
use crate::limits;

/// By the folded principal.
#[derive(Clone, Debug, Default)]
pub struct Offboardings(OrdMap<String, Arc<Offboarding>>);

impl Offboardings {
    /// Also one that has ended.
    pub fn get(&self, user: &str) -> Option<&Offboarding> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&UserName::folded(user)).map(Arc::as_ref)
    }

    /// The offboarding of an address that has no new owner yet.
    pub fn active(&self, user: &str) -> Option<&Offboarding> {
        self.get(user).filter(|offboarding| !offboarding.is_ended)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Offboarding> {
        self.0.values().map(Arc::as_ref)
    }

    pub fn all_active(&self) -> impl Iterator<Item = &Offboarding> {
        self.iter().filter(|offboarding| !offboarding.is_ended)
    }

    /// A full table loses its oldest row, an ended one first. The lock of that address stays.
    pub(crate) fn set(&mut self, offboarding: Offboarding) {
        self.remove(&offboarding.user);
        if self.0.len() >= limits::OFFBOARDINGS_MAX
            && let Some(oldest) = self.iter().min_by_key(|it| (!it.is_ended, it.begun_us))
        {
            self.remove(&oldest.user.clone());
        }
        self.0.insert(UserName::folded(&offboarding.user), Arc::new(offboarding));
    }

    pub(crate) fn modify(&mut self, user: &str, change: impl FnOnce(&mut Offboarding)) {
        if let Some(offboarding) = self.0.get_mut(&UserName::folded(user)) {
            change(Arc::make_mut(offboarding));
        }
    }

    /// The owner has the address back, but files may still name somebody who had it before them.
    pub(crate) fn undo(&mut self, user: &str) {
        match self.get(user) {
            Some(undone) if !undone.unclear_entries.is_empty() => self.set(Offboarding {
                user: undone.user.clone(),
                begun_us: undone.begun_us,
                entries: undone.unclear_entries.clone(),
                is_ended: true,
                ..Offboarding::default()
            }),
            Some(_) | None => self.remove(user),
        }
    }

    fn remove(&mut self, user: &str) {
        self.0.remove(&UserName::folded(user));
    }
}
