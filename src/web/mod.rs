//! HTTP pages for browsers, without JavaScript: the redirect URI for sign-in to this server,
//! `/authorization-code/callback`, and the endpoints of the built-in provider ([`provider`]). Every
//! replica can serve them, because pending logins are replicated or stored in a cookie.

mod callback;
pub mod ops;
mod page;
pub mod provider;
mod server;

pub use server::{SHUTDOWN_TIMEOUT, WebTls, serve};
