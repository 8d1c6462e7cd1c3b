//! The phases of the running actor, with a log whose entries the test commits.

use muster_cluster::types::Timestamp;
use muster_log::{BeatOutcome, HeartbeatsRecorded, License, reply};
use tokio::sync::mpsc;

use super::*;

/// A proposal that waits for its outcome.
struct Entry {
    ids: Vec<String>,
    outcome: oneshot::Sender<Result<CommittedReply, CallError>>,
}

impl Entry {
    fn commit(self, index: u64) {
        let reply = reply::Kind::HeartbeatsRecorded(HeartbeatsRecorded {
            outcomes: vec![BeatOutcome::Recorded.into(); self.ids.len()],
            license: Some(License::default()),
        });
        drop(self.outcome.send(Ok(CommittedReply { reply, index, time: Timestamp(1) })));
    }
}

struct ManualLog {
    round_trip: Duration,
    entries: mpsc::Sender<Entry>,
}

impl HeartbeatLog for ManualLog {
    fn round_trip(&self) -> Duration {
        self.round_trip
    }

    fn append(&self, beats: Vec<Beat>) -> BoxFuture<'_, Result<CommittedReply, CallError>> {
        let (outcome, received) = oneshot::channel();
        let ids = beats.into_iter().map(|beat| beat.id).collect();
        self.entries.try_send(Entry { ids, outcome }).unwrap();
        Box::pin(async { received.await.unwrap_or(Err(CallError::MayBeDone)) })
    }
}

struct Running {
    actor: Addr<HeartbeatActor>,
    entries: mpsc::Receiver<Entry>,
}

impl Running {
    fn start(round_trip: Duration) -> Running {
        Running::start_with(round_trip, ROUTINE_ENTRY_INTERVAL)
    }

    fn start_with(round_trip: Duration, routine_interval: Duration) -> Running {
        let (sender, entries) = mpsc::channel(8);
        let log = Box::leak(Box::new(ManualLog { round_trip, entries: sender }));
        let actor =
            HeartbeatActor { routine_interval, ..HeartbeatActor::new(log, Handle::current()) };
        Running { actor: actor.start(), entries }
    }

    fn send(&self, id: &str) -> oneshot::Receiver<IndexedHeartbeatResult> {
        self.send_as(id, Urgency::Immediate)
    }

    fn send_as(&self, id: &str, urgency: Urgency) -> oneshot::Receiver<IndexedHeartbeatResult> {
        let (result, receiver) = oneshot::channel();
        let beat = Beat { id: id.to_owned(), ..Beat::default() };
        self.actor.do_send(Heartbeat { beat, urgency, sent_at: Instant::now(), result });
        receiver
    }

    async fn expect_entry(&mut self, ids: &[&str]) -> Entry {
        let entry = tokio::time::timeout(Duration::from_mins(1), self.entries.recv()).await;
        let entry = entry.unwrap().unwrap();
        assert_eq!(entry.ids, ids);
        entry
    }
}

#[actix::test]
async fn heartbeats_that_arrive_during_an_entry_share_the_next_one() {
    let mut running = Running::start(Duration::ZERO);
    let a = running.send("a");
    let first = running.expect_entry(&["a"]).await;

    let b = running.send("b");
    let c = running.send("c");
    first.commit(1);
    // The batch expects three heartbeats, so its timer ends the wait.
    running.expect_entry(&["b", "c"]).await.commit(2);

    for (caller, expected_index) in [(a, 1), (b, 2), (c, 2)] {
        let (index, result) = caller.await.unwrap();
        assert_eq!(index, expected_index);
        result.unwrap();
    }
}

#[actix::test]
async fn the_actor_continues_after_a_failed_entry_and_omits_callers_that_have_left() {
    let mut running = Running::start(Duration::ZERO);
    let a = running.send("a");
    let failing = running.expect_entry(&["a"]).await;
    drop(running.send("impatient"));
    drop(failing);
    assert_eq!(a.await.unwrap().1.unwrap_err(), CallError::MayBeDone);

    let b = running.send("b");
    running.expect_entry(&["b"]).await.commit(1);
    b.await.unwrap().1.unwrap();
}

#[actix::test]
async fn between_regions_a_batch_does_not_wait_for_the_previous_commit() {
    let mut running = Running::start(Duration::from_millis(64));
    let mut a = running.send("a");
    let first = running.expect_entry(&["a"]).await;

    let b = running.send("b");
    running.expect_entry(&["b"]).await.commit(2);
    assert_eq!(b.await.unwrap().0, 2);
    assert!(a.try_recv().is_err());

    first.commit(1);
    assert_eq!(a.await.unwrap().0, 1);
}

#[actix::test]
async fn routine_heartbeats_share_an_entry_some_time_after_the_previous_one() {
    let mut running = Running::start(Duration::ZERO);
    let _a = running.send("a");
    let first = running.expect_entry(&["a"]).await;

    let _others = ["b", "c"].map(|id| running.send_as(id, Urgency::Routine));
    let committed = Instant::now();
    first.commit(1);
    running.expect_entry(&["b", "c"]).await;
    assert!(committed.elapsed() >= ROUTINE_ENTRY_INTERVAL);
}

#[actix::test]
async fn a_heartbeat_with_news_does_not_wait_and_takes_the_routine_ones_along() {
    let mut running = Running::start_with(Duration::ZERO, Duration::from_hours(1));
    let _routine = ["a", "b"].map(|id| running.send_as(id, Urgency::Routine));
    let _news = running.send("c");
    running.expect_entry(&["a", "b", "c"]).await.commit(1);

    // First while the batch expects a third heartbeat, and then after a quiet time.
    for pause in [5 * BATCH_DELAY_MAX, 2 * BATCH_SIZE_TTL] {
        let _routine = running.send_as("routine", Urgency::Routine);
        tokio::time::sleep(pause).await;
        let _news = running.send("news");
        running.expect_entry(&["routine", "news"]).await.commit(2);
    }
}
