//! Typed access to the fields in which records store microseconds. For a field `start_us`, the
//! build script generates `start()`, `set_start()` and `with_start()`.

use std::time::Duration;

use crate::time::{DurationExt as _, LogTime};

/// A value that a record stores as `Raw`.
trait Stored<Raw> {
    fn load(raw: Raw) -> Self;

    fn store(self) -> Raw;
}

impl Stored<u64> for LogTime {
    fn load(micros: u64) -> LogTime {
        LogTime::from_micros(micros)
    }

    fn store(self) -> u64 {
        self.as_micros()
    }
}

/// For a field in which zero means that something has not happened.
impl Stored<u64> for Option<LogTime> {
    fn load(micros: u64) -> Option<LogTime> {
        LogTime::from_micros(micros).known()
    }

    fn store(self) -> u64 {
        self.map_or(0, LogTime::as_micros)
    }
}

/// For an `optional` field, in which zero is a value.
impl Stored<Option<u64>> for Option<LogTime> {
    fn load(micros: Option<u64>) -> Option<LogTime> {
        micros.map(LogTime::from_micros)
    }

    fn store(self) -> Option<u64> {
        self.map(LogTime::as_micros)
    }
}

impl Stored<u64> for Duration {
    fn load(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    fn store(self) -> u64 {
        self.to_micros()
    }
}

macro_rules! time_field {
    ($message:ident, $field:ident, $type:ty, $get:ident, $set:ident, $with:ident) => {
        impl crate::$message {
            pub fn $get(&self) -> $type {
                Stored::load(self.$field)
            }

            pub fn $set(&mut self, value: impl Into<$type>) {
                self.$field = Stored::store(value.into());
            }

            #[must_use]
            pub fn $with(mut self, value: impl Into<$type>) -> Self {
                self.$set(value);
                self
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/time_fields.rs"));

impl crate::Account {
    /// When the account last got an ID token for each client that belonged to no cluster.
    pub fn other_tokens(&self) -> impl Iterator<Item = (String, LogTime)> {
        self.other_tokens_us.iter().map(|(client, issued)| (client.clone(), Stored::load(*issued)))
    }

    pub fn set_other_tokens(&mut self, tokens: impl IntoIterator<Item = (String, LogTime)>) {
        let tokens = tokens.into_iter().map(|(client, issued)| (client, issued.store()));
        self.other_tokens_us = tokens.collect();
    }
}

impl crate::KnownUser {
    /// Until when each cluster gets the user's groups because of a login.
    pub fn cluster_logins(&self) -> impl Iterator<Item = (String, LogTime)> {
        self.cluster_logins_us
            .iter()
            .map(|(cluster, until)| (cluster.clone(), Stored::load(*until)))
    }

    pub fn set_cluster_logins(&mut self, logins: impl IntoIterator<Item = (String, LogTime)>) {
        let logins = logins.into_iter().map(|(cluster, until)| (cluster, until.store()));
        self.cluster_logins_us = logins.collect();
    }
}

impl crate::RecordRollback {
    pub fn seen(&self) -> impl Iterator<Item = LogTime> {
        self.seen_us.iter().copied().map(Stored::load)
    }
}
