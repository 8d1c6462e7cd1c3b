//! The timeline of each cluster, and the availability that follows from it.

pub mod timeline;
pub mod totals;
