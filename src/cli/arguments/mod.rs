//! Kinds of arguments that several commands have, and errors in their use.

pub mod confirm;
pub mod listing;
pub(crate) mod name;
pub(crate) mod shown;
pub(crate) mod times;
