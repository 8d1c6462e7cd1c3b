//! How earlier levels monitor the fleet.

pub(crate) mod level2;
pub(super) mod level7;
mod level8;
