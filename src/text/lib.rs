//! Reads text from files and standard input, parses PEM, YAML and durations, and escapes text for
//! output.
//!
//! Supports the encodings that editors, shells and secret stores produce. The input may contain
//! secrets, so errors contain nothing of its content.

mod anchor;
pub mod case;
pub mod csv;
mod decode;
pub mod escape;
pub mod go_duration;
mod name;
pub mod parse_error;
pub mod pem;
mod read;
mod rfc3339;
mod short_duration;
pub mod shorten;
pub mod variable;
pub mod yaml;

pub use anchor::heading_anchor;
pub use decode::{TextError, decode};
pub use name::{file_name, is_content};
pub use read::{TEXT_BYTES_MAX, read, read_from, read_line};
pub use rfc3339::{format_time, parse_time};
pub use short_duration::{format_duration, format_seconds, rounded_seconds};
