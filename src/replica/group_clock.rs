use std::fmt;

use muster_cluster::group::Group;
use muster_cluster::types::Timestamp;

use super::machine::Machine;
use crate::runtime::clock::{Clock, SystemClock};

/// The group's time, by which licenses and tokens expire. Uses this machine's clock until a leader
/// is known.
#[derive(Clone)]
pub struct GroupClock(Group<Machine>);

impl GroupClock {
    pub fn new(group: Group<Machine>) -> GroupClock {
        GroupClock(group)
    }
}

impl fmt::Debug for GroupClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupClock")
    }
}

impl Clock for GroupClock {
    fn now(&self) -> Timestamp {
        self.0.time().unwrap_or_else(|| SystemClock.now())
    }
}
