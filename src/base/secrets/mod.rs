//! Generates secrets, encrypts the stored ones, and keeps them out of output.

pub mod data_key;
pub mod entropy;
pub mod redact;
