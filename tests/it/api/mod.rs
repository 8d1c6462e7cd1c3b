//! What applies to all RPCs: connections, limits and invalid input.

mod admin;
#[cfg(target_os = "linux")]
mod blocked_api;
mod connections;
mod console_edits;
pub(crate) mod console_forms;
mod invalid_input;
mod json;
pub(crate) mod json_client;
mod metric_labels;
mod quotes;
mod rate_limits;
mod receiver_credentials;
mod repeated_requests;
mod request_limits;
mod runbooks;
mod shared_port;
mod streams;
mod tls;
mod views;
