//! Shared test support: replicas, gRPC clients, a sandboxed command line, a license authority.

pub(crate) mod alertmanager;
pub(crate) mod auth;
pub(crate) mod authority;
pub(crate) mod backups;
pub(crate) mod bundle;
pub(crate) mod cli;
pub(crate) mod client;
pub(crate) mod http;
pub(crate) mod identity_admin;
pub(crate) mod keys;
pub(crate) mod ldap_server;
pub(crate) mod mock_oidc_provider;
pub(crate) mod mock_pachd;
pub(crate) mod operator;
pub(crate) mod pachd_state;
pub(crate) mod ports;
pub(crate) mod postgres;
pub(crate) mod process;
pub(crate) mod provider;
pub(crate) mod replicas;
pub(crate) mod s3_server;
mod skip;
pub(crate) mod terminal;
pub(crate) mod test_pachd;
pub(crate) mod tmpfs;
pub(crate) mod transcript;
pub(crate) mod wait;
pub(crate) mod webhook_server;

pub(crate) use skip::skip;
