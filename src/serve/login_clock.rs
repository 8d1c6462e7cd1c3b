//! The clock by which the tokens and assertions of identity providers are checked.

use std::fmt;
use std::sync::OnceLock;

use muster_base::runtime::clock::{Clock, SystemClock};
use muster_cluster::types::Timestamp;
use muster_replica::Replica;

/// The connectors are built before the replica. Until it exists, this is the machine's clock.
#[derive(Default)]
pub(super) struct LoginClock(OnceLock<Replica>);

impl LoginClock {
    pub(super) fn follow(&self, replica: Replica) {
        self.0.get_or_init(|| replica);
    }
}

impl Clock for LoginClock {
    fn now(&self) -> Timestamp {
        self.0.get().map_or_else(|| SystemClock.now(), Replica::real_time)
    }
}

impl fmt::Debug for LoginClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginClock")
    }
}
