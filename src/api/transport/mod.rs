//! Client connections: TLS, HTTP/2 and their timeouts.

pub(crate) mod accept;
pub(crate) mod coalescing;
pub(crate) mod preface;
pub(crate) mod tls;
