//! The HTTP servers: the redirect URI for login to this server ([`serve`]), the built-in provider
//! ([`provider`]), and probes and metrics ([`ops`]). Every replica can serve the pages, because
//! pending logins are replicated or stored in a cookie.
//!
//! A page is a route, a handler and a template in `templates/` that extends `layout.html`.
//! Templates escape all values, and no page needs JavaScript. The port of the redirect URI also serves
//! the console and the JSON API.

mod callback;
mod console;
mod cookies;
mod cross_site;
mod http_status;
mod json_api;
pub mod ops;
mod page;
pub mod provider;
mod server;
mod theme;

pub use callback::serve;
pub use server::{SHUTDOWN_TIMEOUT, WebTls};
pub use theme::set_brand;
