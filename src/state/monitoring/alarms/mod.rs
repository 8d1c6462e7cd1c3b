//! Decides from the timelines when somebody is warned or paged.

pub(super) mod disruption;
pub(super) mod paging;
