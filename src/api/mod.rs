//! The gRPC API. A request passes `transport`, `middleware` and one of the `services`, which reads
//! the state or sends a message to an actor. `status` maps errors to gRPC statuses.

mod caller;
mod local;
mod middleware;
mod search;
mod server;
mod services;
mod staleness;
mod status;
mod stream;
mod times;
mod transport;
mod warnings;

pub use local::{LocalApi, LocalChannel};
pub(crate) use middleware::audit::rejection;
pub use server::serve;
pub use services::auto_join::AutoJoinKey;
pub use services::replica::{DiagnosticsSource, report};
pub use transport::accept::Listener;
pub use transport::tls::{ApiTls, ApiTlsError};
