//! What released scripts and older servers need.

mod scripts;
mod servers;

pub(super) use self::scripts::{
    check_creation_by_update, check_nothing_planned, needs_confirmation, print_result,
    released_entries, released_json,
};
pub(super) use self::servers::{displacement, end, list, set};
