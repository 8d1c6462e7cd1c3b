//! Tables and times in the output of commands.

pub(crate) mod go_format;
pub(crate) mod relative_time;
pub(crate) mod table;
