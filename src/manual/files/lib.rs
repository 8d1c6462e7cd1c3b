//! The files of `docs/`. Only the binary and tests depend on this crate, so that an edit of the manual
//! does not recompile the large crates that show it.

/// The content of each file, by its path below `docs/`. The changelog counts as one of them.
pub static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
