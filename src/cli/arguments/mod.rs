//! Kinds of arguments that several commands have, and errors in their use.

pub mod confirm;
pub(crate) mod shown;
pub(crate) mod times;
