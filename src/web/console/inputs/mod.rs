//! The inputs that several forms share. Each module builds its fields, and reads what was entered.

pub(super) mod clusters;
pub(super) mod principals;
mod selector_entries;
pub(super) mod times;
