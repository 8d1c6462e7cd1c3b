//! Limits the concurrent requests of each kind, so that a burst of one kind does not block the
//! others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_base::net::rate_limits::retry;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::search::Searches;

/// The concurrency limits of one server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimits {
    /// For heartbeats of registered clusters.
    pub(crate) heartbeats: ConcurrencyLimit,
    /// For the calls of agents, which wait for changes.
    pub(crate) agents: ConcurrencyLimit,
    /// Limits `agents` per cluster. An agent has one call, but an abandoned one may still be waiting.
    pub(crate) cluster_agents: CallerLimits<String>,
    /// For all other requests of administrators and users.
    pub(crate) requests: ConcurrencyLimit,
    /// For operator requests, which must work when the other limits are reached.
    pub(crate) operators: ConcurrencyLimit,
    /// For streams of clusters and events, which may stay open.
    pub(crate) watchers: ConcurrencyLimit,
    /// For exports of the audit log, which watchers must not keep out.
    pub(crate) exports: ConcurrencyLimit,
    /// Limits all streams per principal, so that one cannot keep out all others.
    pub(crate) principal_watchers: CallerLimits<String>,
    /// For starting logins: each may wait for the identity provider.
    pub(crate) login_starts: ConcurrencyLimit,
    /// For `Authenticate`, which waits for minutes until the user has finished the login.
    pub(crate) logins: ConcurrencyLimit,
    /// Limits `logins` per client address, because starting a login needs no authentication.
    pub(crate) login_address_limits: AddressLimits,
}

#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimit {
    name: &'static str,
    permits: Arc<Semaphore>,
    pub(crate) searches: Searches,
}

/// Held while a request is in progress.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    _permit: OwnedSemaphorePermit,
}

impl Default for ConcurrencyLimits {
    fn default() -> ConcurrencyLimits {
        ConcurrencyLimits {
            heartbeats: ConcurrencyLimit::new("heartbeats", 32_768),
            agents: ConcurrencyLimit::new("agents", 32_768),
            cluster_agents: CallerLimits::new("agents-cluster", 16),
            requests: ConcurrencyLimit::new("requests", 2048),
            operators: ConcurrencyLimit::new("operators", 64),
            watchers: ConcurrencyLimit::new("watchers", 256),
            exports: ConcurrencyLimit::new("exports", 256),
            principal_watchers: CallerLimits::new("watchers-principal", 128),
            login_starts: ConcurrencyLimit::new("login-starts", 512),
            logins: ConcurrencyLimit::new("logins", 16_384),
            login_address_limits: AddressLimits::new("logins-address", 128),
        }
    }
}

impl ConcurrencyLimit {
    fn new(name: &'static str, room: usize) -> ConcurrencyLimit {
        let permits = Arc::new(Semaphore::new(room));
        ConcurrencyLimit { name, permits, searches: Searches::default() }
    }

    /// Acquires a permit without waiting.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the limit is reached: nothing was done.
    pub(crate) fn acquire(&self) -> Result<RequestPermit, Status> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            return Ok(RequestPermit { _permit: permit });
        }
        Err(limit_reached(self.name))
    }
}

fn limit_reached(limit: &'static str) -> Status {
    metrics::counter!("muster_rate_limited_total", "lane" => limit).increment(1);
    let text = format!("too many requests are in progress (limit {limit}): retry later");
    retry::resource_exhausted(&text, Duration::from_secs(1))
}

/// The same concurrency limit for each caller.
#[derive(Clone, Debug)]
pub(crate) struct CallerLimits<K> {
    name: &'static str,
    max_per_caller: u32,
    /// Permits in use by caller, without zeros.
    in_use: Arc<Mutex<BTreeMap<K, u32>>>,
}

pub(crate) type AddressLimits = CallerLimits<u128>;

/// Held while a request of that caller is in progress.
#[derive(Debug)]
pub(crate) struct CallerPermit<K: Clone + Ord> {
    limits: CallerLimits<K>,
    caller: K,
}

impl<K: Clone + Ord> CallerLimits<K> {
    fn new(name: &'static str, max_per_caller: u32) -> CallerLimits<K> {
        CallerLimits { name, max_per_caller, in_use: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, u32>> {
        self.in_use.lock()
    }

    /// Acquires a permit for a caller without waiting.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the caller has reached its limit: nothing was done.
    pub(crate) fn acquire(&self, caller: K) -> Result<CallerPermit<K>, Status> {
        let mut taken = self.lock();
        let held = taken.entry(caller.clone()).or_default();
        if *held >= self.max_per_caller {
            return Err(limit_reached(self.name));
        }
        *held += 1;
        Ok(CallerPermit { limits: self.clone(), caller })
    }
}

impl<K: Clone + Ord> Drop for CallerPermit<K> {
    fn drop(&mut self) {
        let mut taken = self.limits.lock();
        if let Some(held) = taken.get_mut(&self.caller) {
            *held -= 1;
            if *held == 0 {
                taken.remove(&self.caller);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_above_the_limit_are_rejected() {
        let limit = ConcurrencyLimit::new("test", 1);
        let first = limit.acquire().unwrap();
        assert_eq!(limit.acquire().unwrap_err().code(), tonic::Code::ResourceExhausted);
        drop(first);
        limit.acquire().unwrap();
    }

    #[test]
    fn requests_above_the_address_limit_are_rejected() {
        let shares = AddressLimits::new("test", 2);
        let held = [shares.acquire(1).unwrap(), shares.acquire(1).unwrap()];
        assert_eq!(shares.acquire(1).unwrap_err().code(), tonic::Code::ResourceExhausted);
        drop(shares.acquire(2).unwrap());
        drop(held);
        drop(shares.acquire(1).unwrap());
        assert!(shares.lock().is_empty());
    }
}
