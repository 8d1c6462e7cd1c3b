//! The configuration of `muster serve`. In order of precedence: flags, `MUSTER_*` environment
//! variables, a TOML file and defaults. [`Flags`] are the flags, [`Settings`] merges the four
//! sources, and [`Config`] is the validated result. Validation reports all problems at once.

mod auth_config;
mod changes;
mod check;
mod compat_version;
mod definitions;
mod identity;
mod names;
#[cfg(test)]
mod reference;
mod resolved;
pub mod revisions;
mod roles;
mod secret;
mod settings;
mod shared;
mod values;
mod variable_files;

pub use auth_config::{AuthConfig, OidcDocument};
pub use changes::{ActiveSettings, ChangeEffect, SettingChange, is_reloadable};
pub use compat_version::CompatVersion;
pub use definitions::Flags;
pub use identity::{
    ClientDocument, ConnectorFault, InvalidConnector, SettingsDocument, check_beside_config,
    document, ignored_keys, is_text_field, read,
};
pub use resolved::{
    ApiTlsFiles, AuditOptions, Brand, Config, IdentityEnvironment, InitialMember, JoinOptions,
    ListenAddress, PachydermEnvironment, PeerTlsFiles, RaftTimers, RestoreChoice, SnapshotOptions,
};
pub use secret::Secret;
pub use settings::{SettingSource, Settings};

/// All problems of a configuration.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct ConfigError(pub Vec<String>);
