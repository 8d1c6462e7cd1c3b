//! Logins, the identity provider and its connectors.

mod configuration;
mod connector_check;
mod external_login;
mod ldap_connector;
mod login;
mod oidc_connector;
mod provider;
