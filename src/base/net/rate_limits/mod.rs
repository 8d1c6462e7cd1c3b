//! Rate limits. They mostly count failed attempts, not requests. `rules` has the table of limits,
//! and `bucket` the counters. The middleware is `api::middleware::rate_limit`.
//!
//! Limits apply before credentials are checked: otherwise, a blocked attacker could detect a
//! correct guess. Callers that were authenticated from the same address before are exempt, except
//! from the limit for their own secret. Each replica counts separately, except for the wrong
//! passwords of a user, which the caller also counts in the replicated state.

mod bucket;
mod client_address;
pub mod retry;
mod rules;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
pub use bucket::Rate;
use bucket::{Buckets, TrustedCallers};
pub use client_address::{AddressRules, Network};
pub use client_address::{display_network, forwarded_for, peer_name};
use muster_system::saturating_cast;
use parking_lot::{Mutex, MutexGuard};
use rules::LIMITS;
pub use rules::Limit;
pub use rules::RateRules;
use tonic::Status;

/// The retry delay for an address with too many unfinished logins, some of which expire meanwhile.
const UNFINISHED_WAIT: Duration = Duration::from_secs(10);

/// The limits of one replica. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RateLimits(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    started: Instant,
    /// Makes the slots unpredictable for callers.
    seed: HashSeed,
    address_rules: ArcSwap<AddressRules>,
    /// In the order of [`LIMITS`]; `None` if the limit is disabled.
    buckets: [Mutex<Option<Buckets>>; LIMITS.len()],
    /// Callers that were authenticated before, by credential and address.
    trusted: Mutex<TrustedCallers>,
}

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// Valid credentials: not counted, and the caller is trusted from now on.
    Accepted,
    /// Invalid credentials.
    Failed,
    /// The credentials were not checked.
    NotChecked,
}

/// A heartbeat in progress. It counts as failed if it is dropped without a result.
#[derive(Debug)]
pub struct HeartbeatAttempt {
    limits: RateLimits,
    /// `None` if the address is not limited.
    keys: Option<AttemptKeys>,
}

#[derive(Clone, Copy, Debug)]
struct AttemptKeys {
    cluster_and_address: u64,
    cluster: u64,
    address: u64,
    /// No units were taken in advance.
    was_trusted: bool,
}

/// The 128 bits that seed the hashes which map callers to buckets.
#[derive(Clone, Copy, Debug, Hash)]
pub struct HashSeed(pub u64, pub u64);

/// A secret that is being checked. It counts as failed if it is dropped without a result.
#[derive(Debug)]
pub struct SecretAttempt {
    limits: RateLimits,
    /// The bucket that was charged; `None` if the address is not limited.
    bucket: Option<u64>,
    /// The OIDC client or the user, with the address.
    caller_and_address: Option<u64>,
    /// The user whose password is checked, if that was charged.
    user: Option<u64>,
}

/// The wrong passwords of a user at all replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupCount {
    /// The time until all are forgotten.
    pub remaining: Duration,
    /// Changes with each unlock.
    pub epoch: u64,
}

impl SecretAttempt {
    /// The password was wrong. Returns the time that this adds to [`GroupCount::remaining`]; none
    /// if it does not count for the user.
    pub fn failed(self) -> Option<Duration> {
        self.user.and(self.limits.password_rate()).map(Rate::interval)
    }

    /// The secret was valid: refunds the attempt and trusts the caller from now on.
    pub fn succeeded(self) {
        if let Some(caller_and_address) = self.caller_and_address {
            self.limits.trusted().insert(caller_and_address);
        }
        self.not_checked();
    }

    /// The secret was not checked: refunds the attempt.
    pub fn not_checked(self) {
        if let Some(bucket) = self.bucket {
            self.limits.refund(Limit::FailedLogin, bucket);
        }
        if let Some(user) = self.user {
            self.limits.refund(Limit::Password, user);
        }
    }
}

impl RateLimits {
    /// `seed` must be random for each start.
    pub fn new(rules: &RateRules, address_rules: AddressRules, seed: HashSeed) -> RateLimits {
        let buckets = LIMITS.map(|row| Mutex::new(rules.rate(row.limit).map(Buckets::new)));
        let trusted = Mutex::new(TrustedCallers::new());
        RateLimits(Arc::new(Inner {
            started: Instant::now(),
            seed,
            address_rules: ArcSwap::from_pointee(address_rules),
            buckets,
            trusted,
        }))
    }

    /// Replaces the rules. Limits with the same rate as before keep their counters.
    pub fn reconfigure(&self, rules: &RateRules, address_rules: AddressRules) {
        for (row, buckets) in LIMITS.iter().zip(&self.0.buckets) {
            let rate = rules.rate(row.limit);
            let mut buckets = lock(buckets);
            if buckets.as_ref().map(Buckets::rate) != rate {
                *buckets = rate.map(Buckets::new);
            }
        }
        self.0.address_rules.store(Arc::new(address_rules));
    }

    pub fn address_rules(&self) -> Guard<Arc<AddressRules>> {
        self.0.address_rules.load()
    }

    /// Callers that were authenticated before, by credential and address.
    pub fn trusted(&self) -> MutexGuard<'_, TrustedCallers> {
        lock(&self.0.trusted)
    }

    /// Checks the limits for a heartbeat of the cluster `id`.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` after too many failures: the secret was not checked.
    pub fn check_heartbeat(
        &self,
        from: Option<IpAddr>,
        id: &str,
    ) -> Result<HeartbeatAttempt, Status> {
        let Some(address) = from.and_then(|from| self.address_key(from)) else {
            return Ok(HeartbeatAttempt { limits: self.clone(), keys: None });
        };

        let cluster_and_address = self.key((Limit::HeartbeatSecret.name(), address, id));
        let was_trusted = self.trusted().contains(cluster_and_address);
        let keys = AttemptKeys {
            cluster_and_address,
            cluster: self.key(id),
            address: self.key(address),
            was_trusted,
        };

        if was_trusted {
            self.check(Limit::HeartbeatSecret, cluster_and_address)?;
        } else {
            self.check(Limit::HeartbeatAddress, keys.address)?;
            // Charged before the check: otherwise, concurrent attempts would all pass.
            self.take(Limit::HeartbeatId, keys.cluster)?;
            if let Err(rejection) = self.take(Limit::HeartbeatSecret, cluster_and_address) {
                self.refund(Limit::HeartbeatId, keys.cluster);
                return Err(rejection);
            }
        }
        Ok(HeartbeatAttempt { limits: self.clone(), keys: Some(keys) })
    }

    /// Checks a limit for requests of browsers; `forwarded` are the values of `x-forwarded-for`.
    ///
    /// # Errors
    /// The retry delay in seconds.
    pub fn check_page(
        &self,
        limit: Limit,
        peer: Option<IpAddr>,
        forwarded: &[&str],
    ) -> Result<(), u64> {
        let Some(address) = self.forwarded_address_key(peer, forwarded) else { return Ok(()) };
        self.take_or_delay(limit, self.key(address))
    }

    /// Checks the limits for the password of a user, given by connector and user name; `forwarded`
    /// as in `check_page`. Failures count for the address and for the user, so that
    /// many addresses together get no more attempts. Users that logged in from the same address
    /// before have a bucket of their own instead, so that neither they nor their colleagues block the other.
    ///
    /// # Errors
    /// The retry delay in seconds.
    pub fn check_password(
        &self,
        peer: Option<IpAddr>,
        forwarded: &[&str],
        connector: &str,
        name: &str,
        group: GroupCount,
    ) -> Result<SecretAttempt, u64> {
        let rules = self.address_rules();
        let client = peer.map(|peer| rules.forwarded_address(peer.to_canonical(), forwarded));
        let Some(client) = client.filter(|client| !rules.is_listed_as_unlimited(*client)) else {
            return Ok(self.unlimited_attempt());
        };

        // A sidecar or a local proxy delivers everybody's requests from a loopback address. So that
        // address is neither limited nor trusted, and only the limit of the user applies.
        let mut attempt = self.unlimited_attempt();
        if let Some(address) = self.address_key(client) {
            // With its domain: the same name in another domain may be another user.
            let caller_and_address =
                self.key((address, Limit::Password.name(), connector, name.trim().to_lowercase()));
            let trustable = (!client.is_loopback()).then_some(caller_and_address);
            attempt = self.start_attempt(trustable, self.key(address))?;
            if attempt.bucket == Some(caller_and_address) {
                return Ok(attempt);
            }
        }

        let name = canonical_login_name(name);
        let user = (Limit::Password.name(), connector, name.as_str());
        // This replica's bucket also counts the attempts that are in progress.
        let user = self.key((user, group.epoch));
        let taken =
            self.check_group(group).and_then(|()| self.take_or_delay(Limit::Password, user));
        if let Err(seconds) = taken {
            attempt.not_checked();
            return Err(seconds);
        }
        Ok(SecretAttempt { user: Some(user), ..attempt })
    }

    fn check_group(&self, group: GroupCount) -> Result<(), u64> {
        let Some(rate) = self.password_rate() else { return Ok(()) };
        let wait = group.remaining.saturating_add(rate.interval()).saturating_sub(rate.duration);
        if wait.is_zero() {
            return Ok(());
        }
        count_rejection(Limit::Password);
        Err(retry::whole_seconds(wait))
    }

    fn password_rate(&self) -> Option<Rate> {
        self.with_buckets(Limit::Password, |buckets, _| buckets.rate())
    }

    /// Checks the limit for a password, or for the secret of `client`; `forwarded` as in
    /// `check_page`. An OIDC client that was authenticated from the same address
    /// before has its own bucket, so that failures of others do not block it.
    ///
    /// # Errors
    /// The retry delay in seconds.
    pub fn check_secret(
        &self,
        peer: Option<IpAddr>,
        forwarded: &[&str],
        client: Option<&str>,
    ) -> Result<SecretAttempt, u64> {
        let Some(address) = self.forwarded_address_key(peer, forwarded) else {
            return Ok(self.unlimited_attempt());
        };

        let caller_and_address =
            client.map(|client| self.key((Limit::FailedLogin.name(), address, client)));
        self.start_attempt(caller_and_address, self.key(address))
    }

    /// As `check_secret`, for the token of a job. Jobs share no bucket with the people at their address.
    ///
    /// # Errors
    /// The retry delay in seconds.
    pub fn check_job_token(
        &self,
        peer: Option<IpAddr>,
        forwarded: &[&str],
        connector: &str,
    ) -> Result<SecretAttempt, u64> {
        let Some(address) = self.forwarded_address_key(peer, forwarded) else {
            return Ok(self.unlimited_attempt());
        };
        self.start_attempt(Some(self.key(("job", address, connector))), self.key(("jobs", address)))
    }

    fn unlimited_attempt(&self) -> SecretAttempt {
        SecretAttempt { limits: self.clone(), bucket: None, caller_and_address: None, user: None }
    }

    /// Charges the caller's own bucket if the caller is trusted, and otherwise the `shared` one.
    fn start_attempt(
        &self,
        caller_and_address: Option<u64>,
        shared: u64,
    ) -> Result<SecretAttempt, u64> {
        let trusted_caller = caller_and_address
            .filter(|caller_and_address| self.trusted().contains(*caller_and_address));
        let bucket = trusted_caller.unwrap_or(shared);

        // Charged before the check: otherwise, concurrent attempts would all pass.
        self.take_or_delay(Limit::FailedLogin, bucket)?;
        Ok(SecretAttempt {
            limits: self.clone(),
            bucket: Some(bucket),
            caller_and_address,
            user: None,
        })
    }

    /// The client address for the audit log; `forwarded` as in `check_page`.
    pub fn peer_name(&self, connection: Option<SocketAddr>, forwarded: &[&str]) -> String {
        connection.map_or_else(String::new, |connection| {
            peer_name(
                connection,
                self.address_rules().forwarded_address(connection.ip().to_canonical(), forwarded),
            )
        })
    }

    fn take_or_delay(&self, limit: Limit, key: u64) -> Result<(), u64> {
        let taken = self.with_buckets(limit, |buckets, now| buckets.take(key, now));
        taken.unwrap_or(Ok(())).map_err(|wait| {
            count_rejection(limit);
            retry::whole_seconds(Duration::from_micros(wait))
        })
    }

    fn forwarded_address_key(&self, peer: Option<IpAddr>, forwarded: &[&str]) -> Option<u128> {
        self.address_key(self.address_rules().forwarded_address(peer?.to_canonical(), forwarded))
    }

    /// The key by which an address is limited, or `None` if it is exempt.
    pub fn address_key(&self, from: IpAddr) -> Option<u128> {
        (!self.address_rules().is_unlimited(from)).then(|| client_address::address_key(from))
    }

    pub fn key(&self, about: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.0.seed.hash(&mut hasher);
        about.hash(&mut hasher);
        hasher.finish()
    }

    pub fn take(&self, limit: Limit, key: u64) -> Result<(), Status> {
        self.with_buckets(limit, |buckets, now| buckets.take(key, now))
            .unwrap_or(Ok(()))
            .map_err(limit_error(limit))
    }

    pub fn check(&self, limit: Limit, key: u64) -> Result<(), Status> {
        self.with_buckets(limit, |buckets, now| buckets.check(key, now))
            .unwrap_or(Ok(()))
            .map_err(limit_error(limit))
    }

    pub fn charge(&self, limit: Limit, key: u64) {
        self.with_buckets(limit, |buckets, now| buckets.charge(key, now));
    }

    /// Rejects a login if its address already has `max` unfinished logins.
    pub fn check_unfinished(&self, unfinished: usize, max: usize) -> Result<(), Status> {
        let is_limited = self.with_buckets(Limit::LoginStart, |_, _| ()).is_some();
        if is_limited && unfinished >= max {
            let wait = saturating_cast::<u64>(UNFINISHED_WAIT.as_micros());
            return Err(limit_error(Limit::LoginStart)(wait));
        }
        Ok(())
    }

    fn refund(&self, limit: Limit, key: u64) {
        self.with_buckets(limit, |buckets, _| buckets.refund(key));
    }

    fn with_buckets<T>(
        &self,
        limit: Limit,
        change: impl FnOnce(&mut Buckets, u64) -> T,
    ) -> Option<T> {
        let buckets = self.0.buckets.get(limit.index())?;
        let now = saturating_cast::<u64>(self.0.started.elapsed().as_micros());
        Some(change(lock(buckets).as_mut()?, now))
    }
}

/// The name under which the wrong passwords of a login name count. Directories ignore case, spaces,
/// accents and the width of letters, and accept a domain before a backslash or after an `@`.
pub fn canonical_login_name(name: &str) -> String {
    let name: String = unicode_normalization::UnicodeNormalization::nfkd(name).collect();
    let name = name.rsplit_once('\\').map_or(name.as_str(), |(_, account)| account);
    let name = name.split_once('@').map_or(name, |(account, _)| account);
    name.to_uppercase().chars().filter(|letter| letter.is_alphanumeric()).collect()
}

impl HeartbeatAttempt {
    /// Charges or refunds the attempt.
    pub fn finish(self, outcome: AttemptOutcome) {
        let Some(keys) = self.keys else { return };
        let limits = &self.limits;

        if outcome != AttemptOutcome::Failed && !keys.was_trusted {
            limits.refund(Limit::HeartbeatId, keys.cluster);
            limits.refund(Limit::HeartbeatSecret, keys.cluster_and_address);
        }
        match outcome {
            AttemptOutcome::Accepted => limits.trusted().insert(keys.cluster_and_address),
            AttemptOutcome::NotChecked => {}
            AttemptOutcome::Failed => {
                limits.trusted().remove(keys.cluster_and_address);
                limits.charge(Limit::HeartbeatAddress, keys.address);
                if keys.was_trusted {
                    limits.charge(Limit::HeartbeatId, keys.cluster);
                    limits.charge(Limit::HeartbeatSecret, keys.cluster_and_address);
                }
            }
        }
    }
}

impl Limit {
    /// The index of its row in [`LIMITS`].
    #[expect(clippy::as_conversions, reason = "the only conversion from an enum to its number")]
    fn index(self) -> usize {
        self as usize
    }

    pub fn name(self) -> &'static str {
        LIMITS.get(self.index()).map_or("", |row| row.name)
    }

    fn message(self) -> &'static str {
        match self {
            Limit::HeartbeatSecret | Limit::HeartbeatId | Limit::HeartbeatAddress => {
                "too many heartbeats failed"
            }
            Limit::Token => "too many requests with an unknown token",
            Limit::FailedLogin => "too many failed logins",
            Limit::LoginStart => "too many logins were started",
            Limit::Callback => "too many login callbacks",
            Limit::Open => "too many requests without a token",
            Limit::Health => "too many health checks",
            Limit::Principal => "too many requests from this principal",
            Limit::Password => "too many failed passwords for this user",
        }
    }
}

/// The status for a wait in microseconds. Its text must not contain texts that clients match.
fn limit_error(limit: Limit) -> impl Fn(u64) -> Status {
    move |wait| {
        count_rejection(limit);
        let wait = Duration::from_micros(wait);
        let seconds = retry::whole_seconds(wait);
        retry::resource_exhausted(&format!("{}: retry in {seconds} s", limit.message()), wait)
    }
}

fn count_rejection(limit: Limit) {
    metrics::counter!("muster_rate_limited_total", "lane" => limit.name()).increment(1);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // After a panic, at most one count is off by one.
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "192.0.2.1";
    const OTHER: &str = "192.0.2.2";

    fn limits() -> RateLimits {
        RateLimits::new(&RateRules::default(), AddressRules::default(), HashSeed(1, 2))
    }

    fn heartbeat(limits: &RateLimits, from: &str, id: &str, outcome: AttemptOutcome) -> bool {
        let attempt = limits.check_heartbeat(Some(from.parse().unwrap()), id);
        attempt.map(|attempt| attempt.finish(outcome)).is_ok()
    }

    fn count_accepted(times: usize, mut attempt: impl FnMut(usize) -> bool) -> usize {
        (0..times).filter(|number| attempt(*number)).count()
    }

    #[test]
    fn failed_heartbeats_are_limited_per_cluster_and_address() {
        let limits = limits();
        assert_eq!(
            count_accepted(50, |_| heartbeat(&limits, ONE, "a", AttemptOutcome::Failed)),
            10
        );
        assert!(
            heartbeat(&limits, ONE, "b", AttemptOutcome::Accepted),
            "another cluster at the same address"
        );
        assert!(
            heartbeat(&limits, OTHER, "a", AttemptOutcome::Accepted),
            "the cluster itself, from its own address"
        );
    }

    #[test]
    fn wrong_passwords_and_refused_jobs_block_no_colleague() {
        let (limits, office) = (limits(), ONE.parse().ok());
        let password =
            |name| limits.check_password(office, &[], "ldap", name, GroupCount::default());
        password("known").unwrap().succeeded();

        assert_eq!(count_accepted(500, |_| password("known").is_ok()), 100);
        assert_eq!(count_accepted(500, |_| password("new").is_ok()), 30);
        assert_eq!(
            count_accepted(2000, |_| limits.check_job_token(office, &[], "etl").is_ok()),
            100
        );
        assert!(password("colleague").is_ok());
    }

    #[test]
    fn behind_a_sidecar_each_user_is_limited_alone() {
        for sidecar in ["127.0.0.6", "127.0.0.1", "::1"] {
            let (limits, sidecar) = (limits(), sidecar.parse().ok());
            let password = |name: &str| {
                limits.check_password(sidecar, &[], "ldap", name, GroupCount::default())
            };
            password("known").unwrap().succeeded();

            assert_eq!(count_accepted(500, |_| password("known").is_ok()), 30);
            assert_eq!(count_accepted(500, |number| password(&format!("u{number}")).is_ok()), 500);
        }
    }

    #[test]
    fn successful_heartbeats_are_not_limited() {
        let limits = limits();
        let all = count_accepted(20_000, |n| {
            heartbeat(&limits, ONE, &format!("c-{n}"), AttemptOutcome::Accepted)
        });
        assert_eq!(all, 20_000);
        // During a leader change, all heartbeats fail and are repeated together.
        let all = count_accepted(20_000, |n| {
            heartbeat(&limits, ONE, &format!("c-{n}"), AttemptOutcome::NotChecked)
        });
        assert_eq!(all, 20_000);
        assert_eq!(
            count_accepted(1000, |_| heartbeat(&limits, ONE, "c-1", AttemptOutcome::Accepted)),
            1000
        );
    }

    #[test]
    fn concurrent_heartbeats_of_different_clusters_are_not_limited() {
        let limits = limits();
        let from = Some(ONE.parse().unwrap());
        let all: Vec<_> =
            (0..5000).map(|n| limits.check_heartbeat(from, &format!("c-{n}"))).collect();
        assert!(all.iter().all(Result::is_ok));
    }

    #[test]
    fn failed_heartbeats_per_address_do_not_block_trusted_clusters() {
        let limits = limits();
        assert!(heartbeat(&limits, ONE, "good", AttemptOutcome::Accepted));
        let wrong = count_accepted(3000, |n| {
            heartbeat(&limits, ONE, &format!("x-{n}"), AttemptOutcome::Failed)
        });
        assert!((1000..1100).contains(&wrong), "{wrong}");
        assert!(!heartbeat(&limits, ONE, "new", AttemptOutcome::Accepted));
        assert!(heartbeat(&limits, ONE, "good", AttemptOutcome::Accepted));
        assert!(heartbeat(&limits, OTHER, "new", AttemptOutcome::Accepted));
    }

    #[test]
    fn failed_heartbeats_per_cluster_do_not_block_the_trusted_address() {
        let limits = limits();
        assert!(heartbeat(&limits, ONE, "a", AttemptOutcome::Accepted));
        let from = |n: usize| format!("10.{}.{}.1", n / 250, n % 250);
        let wrong =
            count_accepted(1000, |n| heartbeat(&limits, &from(n), "a", AttemptOutcome::Failed));
        assert!((100..110).contains(&wrong), "{wrong}");
        assert!(heartbeat(&limits, ONE, "a", AttemptOutcome::Accepted));
    }

    #[test]
    fn concurrent_attempts_are_limited() {
        let limits = limits();
        let from = Some(ONE.parse().unwrap());
        let under_way: Vec<_> = (0..50).map(|_| limits.check_heartbeat(from, "a")).collect();
        assert_eq!(under_way.iter().filter(|attempt| attempt.is_ok()).count(), 10);
    }

    #[test]
    fn loopback_is_exempt_and_limits_can_be_disabled() {
        let strict = limits();
        assert_eq!(
            count_accepted(50, |_| heartbeat(&strict, "127.0.0.1", "a", AttemptOutcome::Failed)),
            50
        );
        let off = RateLimits::new(&RateRules::off(), AddressRules::default(), HashSeed(1, 2));
        assert_eq!(count_accepted(50, |_| heartbeat(&off, ONE, "a", AttemptOutcome::Failed)), 50);
    }

    #[test]
    fn only_failed_passwords_are_limited_per_address() {
        let limits = limits();
        let guess = |from: &str| limits.check_secret(Some(from.parse().unwrap()), &[], None);
        assert_eq!(
            count_accepted(1000, |_| guess(ONE).map(SecretAttempt::succeeded).is_ok()),
            1000
        );
        assert_eq!(count_accepted(1000, |_| guess(ONE).is_ok()), 100);
        assert!(guess(ONE).unwrap_err() > 0);
        assert!(guess(OTHER).is_ok());
    }

    #[test]
    fn failed_passwords_are_limited_per_user() {
        let limits = limits();
        let guess = |from: &str, name| {
            limits.check_password(
                Some(from.parse().unwrap()),
                &[],
                "company",
                name,
                GroupCount::default(),
            )
        };
        guess(ONE, "ann").unwrap().succeeded();
        let from = |n: usize| format!("10.{}.{}.1", n / 250, n % 250);
        assert_eq!(count_accepted(1000, |n| guess(&from(n), "Ann").is_ok()), 30);
        assert!(guess(OTHER, "ann").is_err());
        assert!(guess(ONE, "ann").is_ok(), "a user that logged in from there is exempt");
        assert!(guess(OTHER, "bob").is_ok(), "other users are not affected");
    }

    #[test]
    fn trusted_clients_have_their_own_limit() {
        let limits = limits();
        let guess = |client| limits.check_secret(Some(ONE.parse().unwrap()), &[], Some(client));
        guess("console").unwrap().succeeded();
        guess("away").unwrap().not_checked();
        assert_eq!(count_accepted(1000, |_| guess("other").is_ok()), 100);
        assert!(guess("new").is_err() && guess("away").is_err());
        assert_eq!(
            count_accepted(1000, |_| guess("console").map(SecretAttempt::succeeded).is_ok()),
            1000
        );
        assert_eq!(
            count_accepted(1000, |_| guess("console").is_ok()),
            100,
            "its own secret is limited"
        );
    }

    #[test]
    fn a_rejection_has_a_retry_delay_and_no_matched_text() {
        let limits = limits();
        count_accepted(10, |_| heartbeat(&limits, ONE, "a", AttemptOutcome::Failed));
        let refused = limits.check_heartbeat(Some(ONE.parse().unwrap()), "a").unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert_eq!(refused.message(), "too many heartbeats failed: retry in 30 s");
        for row in LIMITS {
            assert!(!row.limit.message().contains("not valid"), "{}", row.name);
        }
    }
}
