//! Secrets are encrypted, and appear in no output.

mod changed_configuration;
mod data_key;
mod environment_secrets;
mod leaks;
mod owners;
mod redirected_output;
