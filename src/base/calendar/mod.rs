//! Cron expressions, time zones, and times as people type them.

mod cron;
mod time_input;
mod zone;

pub use self::cron::CronExpression;
pub use self::time_input::{Direction, Period, TimeContext, TimeInput};
pub use self::zone::Zone;

/// For calendars and certificates, which count in seconds since the Unix epoch.
pub const DAY_SECONDS: i64 = 24 * 60 * 60;
