//! HTTP endpoints and pages of the built-in OpenID Connect provider, below the path of its issuer
//! URL.
//!
//! Configured names, user input and request parameters are escaped in all pages.

mod cookies;
mod login;
mod pages;
mod server;
mod tokens;

pub use server::serve;
