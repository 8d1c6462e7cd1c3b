//! The silences that operators create. A cluster has no incidents while any silence covers it.
//!
//! They are stored where a heartbeat finds them quickly. An *immediate* one is stored with each of
//! its clusters, so their number has no limit. The selector of a *planned* one is in an index.

pub(super) mod attributes;
mod change;
pub mod commands;
pub mod immediate;
pub mod planned;
pub(super) mod start_and_end;
