//! Cron expressions and time zones, for the schedules of backups and of maintenance.

mod cron;
mod zone;

pub use self::cron::CronExpression;
pub use self::zone::Zone;
