//! Decides from the timelines when somebody is warned or paged: `paging` for one cluster, and
//! `disruption` for a region or the fleet.

mod disruption;
mod majority;
mod paging;
mod recent_trouble;
