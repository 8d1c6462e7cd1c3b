//! What receivers of notifications get, and how it is sent.
//!
//! ```text
//! state ──► backlog ──► packing ──► dispatcher ──► sender ──► receiver
//!           what waits  in which    when           in which
//!                       messages                   format
//! ```

pub mod alerts;
mod backlog;
pub mod cloud_event;
pub mod credentials;
pub mod dispatcher;
mod email;
mod links;
pub mod message;
pub mod origin;
mod pace;
mod packing;
mod pagerduty;
mod pages;
pub mod problem;
pub mod quorum_alarm;
mod retries;
pub mod runbook;
#[cfg(test)]
mod samples;
pub mod sender;
mod sizes;
mod slack;
mod smtp;
pub mod summary;
mod teams;
mod text;
pub mod titles;
pub mod webhook_secret;

pub use email::is_email_address;
pub use links::{ConsoleSettings, Links};
pub use sender::{NotificationSender, TestResult, check_receiver_url};
pub use smtp::SMTP_WITHOUT_TLS;
pub use webhook_secret::{encrypt_webhook_secret, is_webhook_secret, reencrypt_webhook_secrets};
