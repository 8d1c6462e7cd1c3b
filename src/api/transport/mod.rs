//! Client connections of the API and the pages: TLS, HTTP/1.1, HTTP/2 and their timeouts.

pub(crate) mod accept;
mod handshakes;
pub(crate) mod http;
mod preface;
mod requests;
pub(crate) mod tls;
