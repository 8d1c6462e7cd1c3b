//! The table of rate limits.

use std::time::Duration;

use super::bucket::Rate;

/// What is limited. Most limits count only failures, so that many clusters behind one address can
/// send heartbeats without a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Heartbeats with an invalid secret, per cluster and address.
    HeartbeatSecret,
    /// Heartbeats with an invalid secret, per cluster.
    HeartbeatId,
    /// Heartbeats with an invalid secret, per address.
    HeartbeatAddress,
    /// Requests with an unknown token, per address.
    Token,
    /// Failed logins, per address.
    FailedLogin,
    /// Started logins, per address. Each uses memory until it expires.
    LoginStart,
    /// Login callbacks, per address.
    Callback,
    /// Requests without a token, except heartbeats and health checks, per address.
    Open,
    /// Health checks, per address. They are counted separately, because a load balancer removes a
    /// replica whose health checks fail.
    Health,
    /// Requests per principal.
    Principal,
    /// Failed passwords, per user.
    Password,
}

pub(crate) struct Row {
    pub(super) limit: Limit,
    /// Used in the configuration and in metrics.
    pub(super) name: &'static str,
    count: u32,
    seconds: u64,
}

const fn row(limit: Limit, name: &'static str, count: u32, seconds: u64) -> Row {
    Row { limit, name, count, seconds }
}

/// Every limit with its default, in the order of the enum.
pub(super) const LIMITS: [Row; 11] = [
    row(Limit::HeartbeatSecret, "heartbeat-secret", 10, 300),
    row(Limit::HeartbeatId, "heartbeat-id", 100, 600),
    row(Limit::HeartbeatAddress, "heartbeat-address", 1000, 600),
    row(Limit::Token, "token", 300, 600),
    row(Limit::FailedLogin, "sign-in", 100, 600),
    // The state holds at most 10,000 unfinished logins, which last up to 10 minutes.
    row(Limit::LoginStart, "login", 600, 600),
    // One callback for each login, and page reloads.
    row(Limit::Callback, "callback", 1200, 600),
    row(Limit::Open, "open", 60_000, 60),
    row(Limit::Health, "health", 6000, 60),
    row(Limit::Principal, "principal", 60_000, 60),
    row(Limit::Password, "password", 30, 600),
];

/// The rate of each limit; `None` disables it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateRules([Option<Rate>; LIMITS.len()]);

impl Default for RateRules {
    fn default() -> RateRules {
        RateRules(
            LIMITS.map(|row| {
                Some(Rate { count: row.count, duration: Duration::from_secs(row.seconds) })
            }),
        )
    }
}

impl RateRules {
    /// Disables all limits.
    pub fn off() -> RateRules {
        RateRules([None; LIMITS.len()])
    }

    /// Sets the rate of the limit `name`; `None` disables it.
    ///
    /// # Errors
    /// If there is no such limit. The message lists all limits.
    pub fn set(&mut self, name: &str, rate: Option<Rate>) -> Result<(), String> {
        let found = LIMITS.iter().zip(&mut self.0).find(|(row, _)| row.name == name);
        let Some((_, held)) = found else {
            let names: Vec<&str> = LIMITS.iter().map(|row| row.name).collect();
            return Err(format!("is not a known limit: use one of {}", names.join(", ")));
        };
        *held = rate;
        Ok(())
    }

    pub fn rate(&self, limit: Limit) -> Option<Rate> {
        self.0.get(limit.index()).copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_the_order_of_the_enum() {
        for (place, row) in LIMITS.iter().enumerate() {
            assert_eq!(row.limit.index(), place, "{}", row.name);
        }
    }

    #[test]
    fn each_limit_can_be_set_and_disabled_by_name() {
        let mut rules = RateRules::default();
        assert!(rules.rate(Limit::LoginStart).is_some());
        rules.set("login", None).unwrap();
        assert_eq!(rules.rate(Limit::LoginStart), None);
        let rate = Rate { count: 5, duration: Duration::from_secs(1) };
        rules.set("token", Some(rate)).unwrap();
        assert_eq!(rules.rate(Limit::Token), Some(rate));
        assert!(rules.set("tokens", None).unwrap_err().contains("heartbeat-secret"));
        assert_eq!(RateRules::off().rate(Limit::Open), None);
    }
}
