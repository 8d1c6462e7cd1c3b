//! What consensus shares with the layers that must not depend on it: a time, TCP connections, and
//! conversions of integers.

mod saturating;
pub mod tcp;

use serde::{Deserialize, Serialize};

pub use self::saturating::saturating_cast;

/// Microseconds since the Unix epoch. In the log, the leader stamps each entry with a greater one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);
