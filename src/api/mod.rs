//! The gRPC API: one file per service. Handlers convert requests and responses and contain no
//! business rules. `caller` reads the request metadata, `status` maps errors to gRPC statuses, and
//! `server` serves all services on one listener.

mod accept;
mod admin;
mod admission;
mod agent_heartbeat;
mod audit;
mod audit_layer;
mod auth;
mod auto_join;
mod body;
mod caller;
mod coalescing;
mod concurrency;
mod enterprise;
mod field_limits;
mod fleet;
mod group_settings;
mod health;
mod id_conflicts;
mod identity;
mod license;
mod membership;
mod metadata_size;
mod notification;
mod own_addresses;
mod preface;
mod provider;
mod rate_limit_layer;
mod replica;
mod request_metrics;
mod restore;
mod search;
mod server;
mod size;
mod staleness;
mod status;
mod stream;
mod times;
mod tls;
mod version;

pub use auto_join::AutoJoinKey;
pub use concurrency::ConcurrencyLimits;
pub use identity::FromEnvironment as IdentityFromEnvironment;
pub use own_addresses::OwnAddresses;
pub use replica::{DiagnosticsSource, report};
pub use server::{ApiHandles, ApiOptions, serve};
pub use tls::{ApiTls, ApiTlsError};
pub use version::CompatVersion;
