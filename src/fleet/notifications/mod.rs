//! What receivers of notifications get, how it is sent, and how their secrets are stored.

pub mod alerts;
pub mod cloud_event;
pub mod receiver_url;
pub mod sender;
pub mod webhook_secret;

pub use sender::{NotificationSender, TestResult, check_receiver_url};
pub use webhook_secret::{encrypt_webhook_secret, is_webhook_secret, reencrypt_webhook_secrets};
