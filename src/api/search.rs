//! Runs work that grows with the state, such as a search of a million clusters, outside the threads
//! of the API, which also serve heartbeats.

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Limits the searches that run at the same time; further ones wait. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Searches(Arc<Semaphore>);

/// A running search, which must pass its items through [`Search::scan`].
#[derive(Clone, Debug, Default)]
pub(super) struct Search {
    is_abandoned: Arc<AtomicBool>,
}

impl Search {
    /// The items, until nobody waits for the result any more.
    pub(super) fn scan<I: Iterator>(&self, items: I) -> impl Iterator<Item = I::Item> {
        items.take_while(|_| !self.is_abandoned.load(Ordering::Relaxed))
    }
}

struct AbandonOnDrop(Search);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }
}

impl Default for Searches {
    /// Half of the processors, but at least two, so that one long search does not delay all others.
    fn default() -> Searches {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Searches(Arc::new(Semaphore::new((processors / 2).max(2))))
    }
}

impl Searches {
    /// Runs `work` on a blocking thread. It ends early at the deadline, or when this future is
    /// dropped because the client has gone; its incomplete result is never returned.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce(&Search) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let search = Search::default();
        let _abandon = AbandonOnDrop(search.clone());
        let finished = timeout_at(deadline, async {
            let permit = Arc::clone(&self.0).acquire_owned().await;
            let work = move || {
                let _permit = permit;
                work(&search)
            };
            tokio::task::spawn_blocking(work).await
        });
        match finished.await {
            Ok(result) => result.map_err(|_| Status::internal("the search was aborted")),
            Err(_) => Err(Status::deadline_exceeded(
                "the search did not finish within the timeout, nothing was done: use a simpler \
                 filter, or retry later",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn searches_end_with_their_deadline_and_free_their_threads() {
        let searches = Searches(Arc::new(Semaphore::new(1)));
        let soon = Instant::now() + Duration::from_millis(20);
        let endless = searches.run(soon, |search| search.scan(std::iter::repeat(())).count());
        assert_eq!(endless.await.unwrap_err().code(), tonic::Code::DeadlineExceeded);
        let later = Instant::now() + Duration::from_mins(1);
        assert_eq!(searches.run(later, |search| search.scan(0..3).count()).await.unwrap(), 3);
    }
}
