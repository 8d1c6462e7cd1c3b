//! Migration from Pachyderm's enterprise server.
//!
//! [`ServerData`] is what a server has, read from its databases or its API. A [`Plan`] is the list of
//! [`Step`]s that reproduce it, and of what is left out. Each step is executed on an empty state while
//! the plan is made: so the plan follows the rules of a real group, and that state is the snapshot.

mod plan;
pub mod postgres;
mod server_data;
mod snapshot;
mod state_builder;
mod step;

pub use plan::{Omission, Plan, PlanError, Target};
pub use server_data::{OWN_ID, ServerData};
pub use snapshot::write_snapshot;
pub use step::Step;
