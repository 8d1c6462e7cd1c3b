//! The gRPC API: one file per service. Handlers convert requests and responses and contain no
//! business rules. `caller` reads the request metadata, `status` maps errors to gRPC statuses, and
//! `server` serves all services on one listener.

mod caller;
mod middleware;
mod search;
mod server;
mod services;
mod staleness;
mod status;
mod stream;
mod times;
mod transport;

pub use self::middleware::concurrency::ConcurrencyLimits;
pub use self::services::auto_join::AutoJoinKey;
pub use self::services::identity::FromEnvironment as IdentityFromEnvironment;
pub use self::services::own_addresses::OwnAddresses;
pub use self::services::replica::{DiagnosticsSource, report};
pub use self::services::version::CompatVersion;
pub use self::transport::tls::{ApiTls, ApiTlsError};
pub use server::{ApiHandles, ApiOptions, serve};
