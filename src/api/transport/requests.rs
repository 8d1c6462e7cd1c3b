//! Runs the requests of a connection in the task of that connection. A task for each request would
//! cost more than most requests do, and would compete with the connection for the lock of its
//! streams. A handler that computes for long therefore delays the other requests of its connection.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hyper::rt::Executor;
use parking_lot::Mutex;

type RequestFuture = BoxFuture<'static, ()>;

/// The executor of one connection. It holds the requests that [`Requests::drive`] has not taken yet;
/// HTTP/2 limits their number. Only one task uses it, so the lock never waits.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Vec<RequestFuture>>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Requests {
    fn execute(&self, request: F) {
        // A panic in the body of a response resets only its stream.
        self.0.lock().push(Box::pin(AssertUnwindSafe(request).catch_unwind().map(drop)));
    }
}

impl Requests {
    /// Runs the connection with its requests. Requests that remain at its end are cancelled.
    pub(crate) async fn drive<T>(self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        let mut running = FuturesUnordered::new();
        poll_fn(|context| {
            // The requests run first, so that the connection finds their responses.
            poll_all(&mut running, context);
            let served = connection.as_mut().poll(context);
            let new = std::mem::take(&mut *self.0.lock());
            if served.is_pending() && !new.is_empty() {
                running.extend(new);
                poll_all(&mut running, context);
            }
            served
        })
        .await
    }
}

fn poll_all(running: &mut FuturesUnordered<RequestFuture>, context: &mut Context<'_>) {
    // Tokio has one budget for the whole task. A batch of responses would use it up before the
    // socket is polled.
    while tokio::task::unconstrained(running.next()).poll_unpin(context) == Poll::Ready(Some(())) {}
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_request_that_waits_or_panics_does_not_stop_the_others() {
        let requests = Requests::default();
        let (held, cancelled) = oneshot::channel::<()>();
        let connection = async {
            let (sender, response) = oneshot::channel();
            requests.execute(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
            requests.execute(async { panic!("on purpose") });
            requests.execute(async { sender.send(7).unwrap() });
            response.await.unwrap()
        };
        assert_eq!(requests.clone().drive(connection).await, 7);
        cancelled.await.unwrap_err();
    }
}
