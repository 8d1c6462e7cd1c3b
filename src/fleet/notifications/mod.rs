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
pub mod dispatcher;
pub mod message;
mod packing;
pub mod problem;
pub mod receiver_url;
pub mod sender;
pub mod webhook_secret;

pub use sender::{NotificationSender, TestResult, check_receiver_url};
pub use webhook_secret::{encrypt_webhook_secret, is_webhook_secret, reencrypt_webhook_secrets};
