//! Decides from the timelines when somebody is warned or paged: `paging` for one cluster, and
//! `disruption` for a region or the fleet.

mod after_silence;
pub(crate) mod disruption;
pub(crate) mod majority;
mod paging;
pub(crate) mod recent_trouble;
