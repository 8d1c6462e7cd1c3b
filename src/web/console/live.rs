//! Server-sent events that tell a page when to load itself again. They carry no data, so a page
//! can continue at any replica, and misses nothing.

use std::convert::Infallible;
use std::time::Duration;

use actix_web::HttpResponse;
use bytes::Bytes;
use futures::stream;
use muster_server::context::ServerContext;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::Outcome;
use super::visit::{Visit, is_confirmed};

/// A page is updated at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// And at least this often, as ages grow and not every change is an event.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Further pages poll.
static STREAMS: Semaphore = Semaphore::const_new(256);

pub(super) async fn stream(visit: &Visit) -> Outcome {
    let Ok(permit) = STREAMS.try_acquire() else {
        return Ok(HttpResponse::TooManyRequests().finish());
    };
    let server = visit.server;
    let events = stream::unfold((permit, None), move |(permit, sent)| async move {
        let due = Instant::now() + IDLE_INTERVAL;
        loop {
            server.stopping.run_until_cancelled(sleep(CHECK_INTERVAL)).await?;
            let current = Some(version(server));
            if current != sent || Instant::now() >= due {
                let event = Bytes::from_static(b"data: changed\n\n");
                return Some((Ok::<_, Infallible>(event), (permit, current)));
            }
        }
    });
    Ok(HttpResponse::Ok()
        // Without it, nginx holds events back.
        .insert_header(("x-accel-buffering", "no"))
        .content_type("text/event-stream")
        .streaming(events))
}

fn version(server: &ServerContext) -> (u64, bool) {
    let last_event = server.reader.with_local(|state| state.fleet().monitoring().events().last());
    (last_event, is_confirmed(server))
}
