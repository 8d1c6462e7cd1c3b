//! Fleet monitoring and notifications.

mod cli;
mod incidents;
mod maintenance;
mod notifications;
mod queries;
mod receivers;
mod report;
mod server_events;
mod silences;
