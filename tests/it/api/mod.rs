//! What applies to all RPCs: connections, limits and invalid input.

mod admin;
#[cfg(target_os = "linux")]
mod blocked_api;
mod connections;
mod invalid_input;
mod rate_limits;
mod request_limits;
mod streams;
mod tls;
