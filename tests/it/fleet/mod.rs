//! Fleet monitoring and notifications.

mod cli;
mod notifications;
mod queries;
mod server_events;
