//! The gRPC API. `transport` receives a request, and `router` passes it through the `middleware` to
//! one of the `services`, which reads the state or sends a message to an actor.

mod caller;
mod connector_trial;
mod coverage;
mod declarations;
mod doctor;
mod dry_run;
mod effects;
mod finalization;
mod guards;
mod middleware;
mod owners;
mod plan_warnings;
mod principals;
mod repetition;
mod restart_lease;
mod role_effects;
mod router;
mod search;
mod server;
mod services;
mod stream;
mod times;
mod transport;
mod warnings;

pub use finalization::finalize_when_due;
pub use restart_lease::wait_for_turn_to_stop;
pub use server::serve;
pub use services::auto_join::AutoJoinKey;
pub use services::management::review::list_access;
pub use services::replica::{DiagnosticsSource, report};
pub use transport::accept::Listener;
pub use transport::http::Versions;
pub use transport::tls::{ApiTls, ApiTlsError};
