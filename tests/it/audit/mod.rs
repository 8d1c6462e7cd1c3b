//! The audit log.

mod policy;
mod records;
