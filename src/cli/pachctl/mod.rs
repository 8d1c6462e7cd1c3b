//! Commands that Muster shares with pachctl: `license`, `enterprise`, `config`, `inspect` and
//! `version`, and the config file that both use.

pub(crate) mod auth;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod contexts;
pub(crate) mod create_context;
pub(crate) mod delete_cluster;
mod document;
pub(crate) mod enterprise;
pub(crate) mod idp;
pub(crate) mod input;
pub(crate) mod inspect;
mod kube;
pub(crate) mod license;
pub(crate) mod logins;
mod raw;
pub(crate) mod version;
