//! The inputs that several forms share. Each module builds its fields, and reads what was entered.

pub(super) mod clusters;
pub(super) mod principals;
pub(super) mod times;
