//! Cron expressions, time zones, and times as people type them.

mod cron;
mod time_input;
mod zone;

pub use self::cron::CronExpression;
pub use self::time_input::{Direction, Period, TimeContext, TimeInput};
pub use self::zone::Zone;
