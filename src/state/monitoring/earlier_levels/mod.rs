//! The rules of earlier feature levels. They replay old logs and serve deferred upgrades, so they must not change.

pub(super) mod level2;
pub(super) mod level7;
mod level8;
