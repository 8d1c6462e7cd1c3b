//! Tells a name that does not exist from a DNS server that does not respond.

use std::io;

/// The standard library keeps only the text of `EAI_NONAME` and `EAI_NODATA`, by glibc or musl.
pub fn is_unknown_name(error: &io::Error) -> bool {
    const TEXTS: [&str; 4] = [
        "Name or service not known",
        "No address associated with hostname",
        "Name does not resolve",
        "Name has no usable address",
    ];
    TEXTS.iter().any(|text| error.to_string().ends_with(text))
}
