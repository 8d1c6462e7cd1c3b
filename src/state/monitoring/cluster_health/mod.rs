//! The stored health of each cluster, its evaluation, and the counts for the whole fleet.

pub mod changes;
pub mod counts;
pub mod evaluation;
pub(crate) mod protection;
pub mod record;
pub mod status;
pub mod transitions;
