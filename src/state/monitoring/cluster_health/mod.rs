//! The evaluation of the health that each cluster should have.

pub mod evaluation;
pub(crate) mod protection;
mod update;
