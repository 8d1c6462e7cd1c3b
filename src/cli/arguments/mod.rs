//! Kinds of arguments that several commands have, and errors in their use.

pub(crate) mod bool_flags;
pub(crate) mod confirm;
pub(crate) mod label;
pub(crate) mod past_time;
pub(crate) mod usage_error;
