//! The actors of a replica, the context that they share with the handlers of requests, and the flows
//! of logins.

pub mod actors;
pub mod audit_sink;
pub mod context;
pub mod local_api;
pub mod login;
pub mod provider;
pub mod scim;
