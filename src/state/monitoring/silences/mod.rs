//! The silences that operators create. A silenced cluster has no incidents.

pub(super) mod by_id;
pub(super) mod start_and_end;
pub mod windows;
