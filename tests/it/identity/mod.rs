//! Logins, the identity provider and its connectors.

mod active_directory;
mod applications;
mod configuration;
mod connector_check;
mod connector_states;
mod ended_access;
mod external_login;
mod job_connector;
mod ldap_connector;
mod ldap_directory;
mod login;
mod oauth2;
mod oidc_connector;
mod other_connectors;
mod provider;
mod saml;
mod sessions;
mod totp;
