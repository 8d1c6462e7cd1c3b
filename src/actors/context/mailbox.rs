//! Runs an actix actor on its own thread, and sends it messages with a limit, a deadline and
//! metrics.

use std::marker::PhantomData;
use std::time::Duration;

use actix::dev::SendError;
use actix::fut::wrap_future;
use actix::{Actor, Addr, AsyncContext as _, Context, Handler, Message, ResponseFuture};
use futures::FutureExt as _;
use metrics::{Gauge, Histogram};
use muster_base::runtime::supervisor::{Policy, Supervisor};
use muster_replica::{Call, CallError, NotDone};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout_at};

use super::ServerContext;

/// Requests that an actor may have waiting or in progress. Further ones are rejected.
const REQUESTS_MAX: usize = 1024;
/// How long a sender waits beyond the deadline of its call. A handler answers by that deadline, and
/// its error can say that nothing was done, whereas a timeout here leaves the outcome unknown.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(50);

/// A message `M` on behalf of a caller, to which the actor replies with an `R`.
pub struct Request<M, R = ()> {
    pub call: Call,
    pub message: M,
    reply: PhantomData<fn() -> R>,
}

impl<M, R: 'static> Message for Request<M, R> {
    type Result = Result<R, CallError>;
}

/// What the handler of a [`Request`] returns. The actor takes further messages meanwhile.
pub type Reply<R = ()> = ResponseFuture<Result<R, CallError>>;

/// An actor of a replica.
pub trait ReplicaActor: Actor<Context = Context<Self>> {
    /// The name of the actor in metrics and log messages, and the name of its thread.
    const NAME: &'static str;

    /// How many messages may wait for the actor. Timers and notifications need capacity in addition
    /// to the requests.
    const MAILBOX_CAPACITY: usize = 2 * REQUESTS_MAX;

    /// After a restart this is delayed, so that a timer that panics leaves time for requests.
    fn start_timers(&self, _context: &mut Context<Self>) {}
}

/// The replicas on which a timer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On {
    AllReplicas,
    Leader,
}

/// The address of an actor, which stays valid when the actor is restarted.
pub struct Mailbox<A: ReplicaActor> {
    address: watch::Sender<Option<Addr<A>>>,
    requests: Semaphore,
    queue_length: Gauge,
    handling_time: Histogram,
}

/// While this guard lives, a message counts in the actor's queue length and handling time.
pub struct Measurement<'a, A: ReplicaActor> {
    mailbox: &'a Mailbox<A>,
    started: Instant,
}

impl<A: ReplicaActor> Default for Mailbox<A> {
    fn default() -> Mailbox<A> {
        Mailbox {
            address: watch::Sender::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            queue_length: metrics::gauge!("muster_actor_queue_length", "actor" => A::NAME),
            handling_time: metrics::histogram!("muster_actor_handling_seconds", "actor" => A::NAME),
        }
    }
}

impl<A: ReplicaActor> Mailbox<A> {
    /// Starts the actor that `create` returns. It runs until the process exits.
    pub async fn start(
        &'static self,
        supervisor: &Supervisor,
        policy: Policy,
        create: impl Fn() -> A + Send + 'static,
    ) -> std::io::Result<()> {
        let run = move |timer_delay| {
            let mut context = Context::<A>::new();
            context.set_mailbox_capacity(A::MAILBOX_CAPACITY);
            context.run_later(timer_delay, |actor, context| actor.start_timers(context));
            self.address.send_replace(Some(context.address()));
            context.into_future(create())
        };

        let guard = supervisor.guard(A::NAME);
        let supervisor = supervisor.clone();
        std::thread::Builder::new().name(A::NAME.to_owned()).spawn(move || {
            let _guard = guard;
            actix::System::new().block_on(supervisor.supervise(A::NAME, policy, run));
        })?;

        // The actor can take messages once its thread has published the address.
        drop(self.address.subscribe().wait_for(Option::is_some).await);
        Ok(())
    }

    /// Sends a request, and waits for the reply until the deadline of the call.
    pub async fn send<M, R>(&'static self, call: Call, message: M) -> Result<R, CallError>
    where
        A: Handler<Request<M, R>>,
        M: Send + 'static,
        R: Send + 'static,
    {
        let permit = self.requests.try_acquire().map_err(|_| NotDone::Overloaded)?;
        let address = self.address().ok_or(NotDone::Stopping)?;
        let deadline = call.deadline + ANSWER_DELAY_MAX;
        let measurement = self.measure();
        let reply =
            timeout_at(deadline, address.send(Request { call, message, reply: PhantomData }));

        let (sender, receiver) = oneshot::channel();
        // A task waits for the reply, because the actor's work goes on, and must keep its permit,
        // if the caller stops waiting.
        // The future is boxed, so that the task is compiled once for all messages.
        let forward = reply.map(move |reply| {
            drop(permit);
            drop(measurement);
            drop(sender.send(reply));
        });
        tokio::spawn(forward.boxed());

        match receiver.await {
            // The three results come from the channel, the timeout and the actix mailbox.
            Ok(Ok(Ok(reply))) => reply,
            // Timed out, or the actor panicked, possibly after it had proposed a command.
            _ => Err(CallError::MayBeDone),
        }
    }

    /// Puts a message into the mailbox, without waiting for the actor.
    pub fn try_send<M>(&self, message: M) -> Result<(), NotDone>
    where
        A: Handler<M>,
        M: Message<Result = ()> + Send + 'static,
    {
        let address = self.address.borrow();
        let actor = address.as_ref().ok_or(NotDone::Stopping)?;
        actor.try_send(message).map_err(|error| match error {
            SendError::Full(_) => NotDone::Overloaded,
            SendError::Closed(_) => NotDone::Stopping,
        })
    }

    /// Like [`Mailbox::try_send`], for a message that may be lost.
    pub fn notify<M: Message<Result = ()> + Send + 'static>(&self, message: M)
    where
        A: Handler<M>,
    {
        let _sent = self.try_send(message);
    }

    /// Adds work to the actor's metrics that does not pass [`Mailbox::send`].
    pub fn measure(&self) -> Measurement<'_, A> {
        self.queue_length.increment(1);
        Measurement { mailbox: self, started: Instant::now() }
    }

    /// A timer: sends `message` at once and then at each interval, until the shutdown begins. The
    /// next message waits until the previous one has been handled.
    pub fn every<M: Message<Result = ()> + Copy + Send + 'static>(
        &'static self,
        interval: Duration,
        replicas: On,
        message: M,
        server: &'static ServerContext,
        context: &mut Context<A>,
    ) where
        A: Handler<M>,
    {
        let actor = context.address();
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        context.spawn(wrap_future(async move {
            while server.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
                if replicas == On::AllReplicas || server.replica.is_leader() {
                    let _measurement = self.measure();
                    let _handled = actor.send(message).await;
                }
            }
        }));
    }

    fn address(&self) -> Option<Addr<A>> {
        self.address.borrow().clone().filter(Addr::connected)
    }
}

impl<A: ReplicaActor> Drop for Measurement<'_, A> {
    fn drop(&mut self) {
        self.mailbox.queue_length.decrement(1);
        self.mailbox.handling_time.record(self.started.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use muster_base::runtime::supervisor::TaskFailure;

    use super::*;

    /// Counts its requests.
    struct Counter(u32);

    enum Order {
        Count,
        Hang,
        Panic,
    }

    impl Actor for Counter {
        type Context = Context<Counter>;
    }

    impl ReplicaActor for Counter {
        const NAME: &'static str = "counter";
    }

    impl Handler<Request<Order, u32>> for Counter {
        type Result = Reply<u32>;

        fn handle(&mut self, request: Request<Order, u32>, _: &mut Context<Self>) -> Reply<u32> {
            self.0 += 1;
            match request.message {
                Order::Count => Box::pin(std::future::ready(Ok(self.0))),
                Order::Hang => Box::pin(std::future::pending()),
                Order::Panic => panic!("test"),
            }
        }
    }

    async fn start(policy: Policy) -> (&'static Mailbox<Counter>, Supervisor) {
        let (mailbox, supervisor) =
            (&*Box::leak(Box::<Mailbox<_>>::default()), Supervisor::default());
        mailbox.start(&supervisor, policy, || Counter(0)).await.unwrap();
        (mailbox, supervisor)
    }

    fn call(seconds: u64) -> Call {
        Call::anonymous(Instant::now() + Duration::from_secs(seconds))
    }

    #[tokio::test]
    async fn requests_beyond_the_limit_are_not_done_and_unanswered_ones_may_be() {
        let (mailbox, _supervisor) = start(Policy::Essential).await;
        let requests = (0..=REQUESTS_MAX).map(|_| mailbox.send(call(1), Order::Hang));
        let results = join_all(requests).await;
        let count =
            |error: CallError| results.iter().filter(|it| **it == Err(error.clone())).count();
        assert_eq!(count(NotDone::Overloaded.into()), 1);
        assert_eq!(count(CallError::MayBeDone), REQUESTS_MAX);
        assert!(mailbox.send(call(60), Order::Count).await.is_ok());
    }

    #[tokio::test]
    async fn a_request_counts_for_the_limit_after_its_caller_has_gone() {
        let (mailbox, _supervisor) = start(Policy::Essential).await;
        for _ in 0..REQUESTS_MAX {
            assert_eq!(mailbox.send(call(60), Order::Hang).now_or_never(), None);
        }
        assert_eq!(mailbox.send(call(60), Order::Count).await, Err(NotDone::Overloaded.into()));
    }

    /// Keeps the actor from reading its mailbox.
    #[derive(Message)]
    #[rtype(result = "()")]
    struct Block;

    impl Handler<Block> for Counter {
        type Result = ();

        fn handle(&mut self, _: Block, context: &mut Context<Self>) {
            context.wait(wrap_future(std::future::pending()));
        }
    }

    #[tokio::test]
    async fn a_message_for_a_full_mailbox_or_a_stopped_actor_is_not_done() {
        assert_eq!(Mailbox::<Counter>::default().try_send(Block), Err(NotDone::Stopping));

        let (mailbox, _supervisor) = start(Policy::Essential).await;
        let capacity = Counter::MAILBOX_CAPACITY;
        let results: Vec<_> = (0..capacity + 10).map(|_| mailbox.try_send(Block)).collect();
        assert!(results[..capacity].iter().all(Result::is_ok));
        assert!(results[capacity..].contains(&Err(NotDone::Overloaded)));
    }

    #[tokio::test]
    async fn a_restartable_actor_continues_with_new_state_after_a_panic() {
        let (mailbox, supervisor) = start(Policy::Restartable).await;
        let mut addresses = mailbox.address.subscribe();
        assert_eq!(mailbox.send(call(60), Order::Count).await, Ok(1));
        assert_eq!(mailbox.send(call(60), Order::Panic).await, Err(CallError::MayBeDone));
        addresses.changed().await.unwrap();
        assert_eq!(mailbox.send(call(60), Order::Count).await, Ok(1));
        assert_eq!(supervisor.recently_restarted(), Some("counter"));
    }

    #[tokio::test]
    async fn a_panic_of_an_essential_actor_is_a_failure() {
        let (mailbox, supervisor) = start(Policy::Essential).await;
        assert_eq!(mailbox.send(call(60), Order::Panic).await, Err(CallError::MayBeDone));
        assert_eq!(supervisor.failure().await, TaskFailure("counter"));
        assert_eq!(mailbox.send(call(60), Order::Count).await, Err(NotDone::Stopping.into()));
    }
}
