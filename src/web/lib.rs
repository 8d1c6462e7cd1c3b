//! The HTTP servers: the redirect URI for login to this server ([`start`]), the built-in provider
//! ([`provider`]), and probes and metrics ([`ops`]). Every replica can serve the pages, because
//! pending logins are replicated or stored in a cookie.
//!
//! A page is a route, a handler and a template in `templates/` that extends `layout.html`.
//! Templates escape all values, and no page needs JavaScript. The port of the redirect URI also serves
//! the console and the JSON API. [`SharedPort`] serves all but [`ops`] at one address with gRPC.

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
mod shared_port;
mod theme;
mod workers;

pub use callback::start;
pub use server::SHUTDOWN_TIMEOUT;
pub use shared_port::{LimitedPages, SharedPort};
pub use theme::init_theme;
pub use workers::Pages;
