//! Tables and times in the output of commands.

pub(crate) mod changes;
pub mod go_format;
pub mod relative_time;
pub mod table;
