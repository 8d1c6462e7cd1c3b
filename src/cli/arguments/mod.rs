//! Kinds of arguments that several commands have, and errors in their use.

pub mod confirm;
pub(crate) mod labels;
pub(crate) mod list_edit;
pub mod listing;
pub(crate) mod literal;
pub(crate) mod shown;
pub(crate) mod times;
pub(crate) mod user;
