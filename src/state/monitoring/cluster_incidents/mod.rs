//! Keeps the incidents of a cluster equal to its alarm and its other problems. `crate::incidents` stores them.

pub(super) mod facts;
pub(super) mod from_alarm;
