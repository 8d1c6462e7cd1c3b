//! Commands that Muster shares with pachctl: `license`, `enterprise`, `config`, `inspect` and
//! `version`.

pub(crate) mod auth;
pub(crate) mod contexts;
pub(crate) mod create_context;
pub(crate) mod delete_cluster;
pub(crate) mod enterprise;
pub(crate) mod idp;
pub(crate) mod input;
pub(crate) mod inspect;
mod kube;
pub(crate) mod license;
pub(crate) mod logins;
mod raw;
pub(crate) mod version;
