//! How earlier levels monitor the fleet.

mod level10;
pub(crate) mod level11;
pub(crate) mod level2;
pub(super) mod level7;
pub(crate) mod level8;
mod level9;
mod level9_disruption;
