//! The audit log outside the replicated state: its JSON format and offline verification.

pub mod line;
pub mod verify;

pub use line::{AuditLine, AuditLineError};
pub use verify::{VerifiedChain, VerifyError, verify};
