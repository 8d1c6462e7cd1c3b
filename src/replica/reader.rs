//! Linearizable reads, and stale reads with a limit on their age.

use std::sync::Arc;
use std::time::Duration;

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cluster::group::{Group, PublishedState};
use muster_state::State;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::call::{Call, CallError, NotDone, ReadConsistency};
use super::machine::Machine;

/// The interval, and the timeout in a local network, for confirming that the local state is current.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// An observer serves reads from a state up to this age without a request for it: a few
/// confirmations over a slow link.
const OBSERVER_AGE_MAX: Duration = Duration::from_secs(5);

/// Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    group: Group<Machine>,
    confirmed: Arc<Mutex<Option<ConfirmationTime>>>,
    max_staleness: Duration,
}

#[derive(Debug)]
pub struct StateRead {
    pub state: State,
    /// The maximum age of the state; `None` for a linearizable read.
    pub age: Option<Duration>,
}

/// A point in time by two clocks. The monotonic clock may stop while the machine sleeps; the wall
/// clock may be set back.
#[derive(Clone, Copy, Debug)]
struct ConfirmationTime {
    monotonic: Instant,
    /// Microseconds since the Unix epoch.
    wall_us: u64,
}

impl ConfirmationTime {
    fn now() -> ConfirmationTime {
        ConfirmationTime { monotonic: Instant::now(), wall_us: SystemClock.now().0 }
    }

    fn elapsed_until(self, now: ConfirmationTime) -> Duration {
        let monotonic = now.monotonic.saturating_duration_since(self.monotonic);
        monotonic.max(Duration::from_micros(now.wall_us.saturating_sub(self.wall_us)))
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reader")
    }
}

impl Reader {
    /// `max_staleness` limits stale reads, whatever the caller allows, as an old state may lack a
    /// revocation.
    pub fn new(group: Group<Machine>, max_staleness: Duration) -> Reader {
        Reader { group, confirmed: Arc::default(), max_staleness }
    }

    /// Reads the state with the consistency that `call` requires. A replica with the role observer
    /// is far from the leader: by default it uses its own state while that is recent.
    ///
    /// # Errors
    /// As [`Reader::read_linearizable`], or [`CallError::Stale`] when the local state is older than
    /// allowed.
    pub async fn read(&self, call: &Call) -> Result<StateRead, CallError> {
        if self.group.is_suspended() {
            return Err(NotDone::StateDiffers.into());
        }
        if call.consistency == ReadConsistency::Default && self.group.is_observer_only() {
            let max_age = OBSERVER_AGE_MAX.min(self.max_staleness);
            if let Some(age) = self.max_age().filter(|age| self.has_caught_up() && *age <= max_age)
            {
                return Ok(StateRead { state: self.local(), age: Some(age) });
            }
        }
        let max_age = match call.consistency {
            ReadConsistency::Default | ReadConsistency::Linearizable => {
                return Ok(StateRead { state: self.read_linearizable_for(call).await?, age: None });
            }
            ReadConsistency::MaxStaleness(max_age) => max_age.min(self.max_staleness),
        };
        // The age must be computed first: the state may only be newer than that.
        let age = self.max_age();
        match age {
            Some(age) if age <= max_age => Ok(StateRead { state: self.local(), age: Some(age) }),
            _ => Err(CallError::Stale(age)),
        }
    }

    /// The state with every write that was acknowledged before this call.
    ///
    /// # Errors
    /// [`CallError::NotDone`] when no quorum responds by `deadline`.
    pub async fn read_linearizable(&self, deadline: Instant) -> Result<State, CallError> {
        Ok(self.confirm_and_read(deadline).await?.view)
    }

    /// Like [`Reader::read_linearizable`]; sets the log index of the call's response.
    pub async fn read_linearizable_for(&self, call: &Call) -> Result<State, CallError> {
        let published = self.confirm_and_read(call.deadline).await?;
        call.origin.set_response_index(published.index);
        Ok(published.view)
    }

    /// Waits until the local state has every write that was acknowledged before `since`. Any read that
    /// began after that moment has shown this, so a call that has waited needs no round of its own.
    /// Only the order of two local events matters, not the speed of a clock.
    ///
    /// # Errors
    /// As [`Reader::read_linearizable`].
    pub async fn confirm_since(&self, since: Instant, deadline: Instant) -> Result<(), CallError> {
        let is_confirmed = self.confirmed.lock().is_some_and(|read| read.monotonic > since);
        if !is_confirmed {
            self.confirm_and_read(deadline).await?;
        }
        Ok(())
    }

    async fn confirm_and_read(
        &self,
        deadline: Instant,
    ) -> Result<PublishedState<State>, CallError> {
        let started = ConfirmationTime::now();
        if deadline <= started.monotonic {
            return Err(NotDone::DeadlineExceeded.into());
        }
        let published = self.group.read(deadline).await.map_err(super::proposer::read_error)?;
        self.confirm(started);
        Ok(published)
    }

    /// The local state, which may be stale. Needs no leader.
    pub fn local(&self) -> State {
        self.group.local().view
    }

    /// Like [`Reader::read_linearizable`], with the log index of the state.
    pub async fn read_linearizable_with_index(
        &self,
        deadline: Instant,
    ) -> Result<(State, u64), CallError> {
        let published = self.confirm_and_read(deadline).await?;
        Ok((published.view, published.index))
    }

    /// Like [`Reader::local`], without a copy.
    pub fn with_local<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        self.group.with_local(look)
    }

    /// The maximum age of the local state: the time since it was last confirmed by a quorum. Before
    /// the first confirmation after a start, the age of the last entry's timestamp, according to
    /// this machine's clock. `None` without entries.
    pub fn max_age(&self) -> Option<Duration> {
        let confirmed = *self.confirmed.lock();
        let now = ConfirmationTime::now();
        if let Some(moment) = confirmed {
            return Some(moment.elapsed_until(now));
        }
        let stamp = self.group.local().time.0;
        (stamp > 0).then(|| Duration::from_micros(now.wall_us.saturating_sub(stamp)))
    }

    /// Whether the local state has every entry that was committed when this replica started. False
    /// until the first confirmation by a quorum.
    pub fn has_caught_up(&self) -> bool {
        self.confirmed.lock().is_some()
    }

    /// Confirms regularly that the local state is current; never returns.
    pub async fn confirm_regularly(self) -> ! {
        let mut every = tokio::time::interval(CONFIRM_INTERVAL);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            // Without a quorum, the age of the state increases.
            let timeout = CONFIRM_INTERVAL + 2 * self.group.round_trip();
            let _unconfirmed = self.read_linearizable(Instant::now() + timeout).await;
        }
    }

    fn confirm(&self, started: ConfirmationTime) {
        let mut confirmed = self.confirmed.lock();
        if confirmed.is_none_or(|last| last.monotonic < started.monotonic) {
            *confirmed = Some(started);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_with_more_elapsed_time_is_used() {
        let monotonic = Instant::now();
        let then = ConfirmationTime { monotonic, wall_us: 5_000_000 };
        let later = |seconds, wall_us| ConfirmationTime {
            monotonic: monotonic + Duration::from_secs(seconds),
            wall_us,
        };
        assert_eq!(then.elapsed_until(later(3, 8_000_000)), Duration::from_secs(3));
        assert_eq!(
            then.elapsed_until(later(3, 0)),
            Duration::from_secs(3),
            "the wall clock was set back"
        );
        assert_eq!(
            then.elapsed_until(later(0, 65_000_000)),
            Duration::from_mins(1),
            "the machine slept"
        );
    }
}
