//! The stored health of each cluster, its evaluation, and the counts for the whole fleet.

pub mod evaluation;
pub(crate) mod protection;
