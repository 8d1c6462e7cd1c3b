//! The silences that operators create. A cluster has no incidents while any silence covers it.
//!
//! All silences have one type, and are stored where a heartbeat finds them quickly. An *immediate*
//! one is stored with each of its clusters, so their number has no limit. Any other is a *window*,
//! which the leader starts and ends, and whose selector is in an index.

mod change;
pub(super) mod compat;
pub mod immediate;
pub(super) mod start_and_end;
pub mod windows;
