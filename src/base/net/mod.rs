//! Addresses, outgoing connections and their TLS, and limits for incoming connections and requests.

pub mod address;
pub mod bench_connection;
pub mod client_tls;
pub mod coalescing;
pub mod connection_limits;
pub mod dial;
pub mod error_reason;
pub mod failover;
pub mod http_client;
pub mod lookup;
pub mod metadata;
pub mod muster_address;
pub mod outbound;
pub mod proxy;
pub mod rate_limits;
pub mod resolved_endpoint;
pub mod server_certificate;
pub mod url_check;
