//! The thread on which the `actix` actors run.

use std::thread;

use tokio::sync::oneshot;

use super::supervisor::TaskGuard;

/// A thread with an `actix` system. Stops when it is dropped.
#[derive(Debug)]
pub struct ActorThread {
    system: actix::System,
}

impl ActorThread {
    /// Starts the thread and the actors of `build`, and returns their handles.
    pub async fn start<T: Send + 'static>(
        guard: TaskGuard,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<(ActorThread, T)> {
        let (built, handles) = oneshot::channel();
        thread::Builder::new().name("actors".to_owned()).spawn(move || {
            let _guard = guard;
            let system = actix::System::new();
            let result = system.block_on(async { build() });
            if built.send((actix::System::current(), result)).is_ok()
                && let Err(error) = system.run()
            {
                tracing::error!(%error, "actor thread failed");
            }
        })?;
        let stopped = |_| std::io::Error::other("cannot start the actors");
        let (system, handles) = handles.await.map_err(stopped)?;
        Ok((ActorThread { system }, handles))
    }
}

impl Drop for ActorThread {
    fn drop(&mut self) {
        self.system.stop();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix::fut::wrap_future;
    use actix::{Actor, ActorContext as _, AsyncContext as _, Context};

    use super::*;
    use crate::runtime::supervisor::{Supervisor, TaskFailure};

    type Fault = fn(&mut Context<FailingActor>);

    struct FailingActor {
        fault: Fault,
        _guard: TaskGuard,
    }

    impl Actor for FailingActor {
        type Context = Context<FailingActor>;

        fn started(&mut self, context: &mut Self::Context) {
            (self.fault)(context);
        }
    }

    #[tokio::test]
    async fn an_actor_is_reported_if_it_stops_or_its_timer_or_job_panics() {
        let faults: [Fault; 3] = [
            Context::stop,
            |context| {
                context.run_interval(Duration::from_millis(1), |_, _| panic!("test"));
            },
            |context| {
                context.spawn(wrap_future(async { panic!("test") }));
            },
        ];
        for fault in faults {
            let supervisor = Supervisor::default();
            let actor = FailingActor { fault, _guard: supervisor.guard("failing") };
            let started = ActorThread::start(supervisor.guard("thread"), || actor.start());
            let _running = started.await.unwrap();
            assert_eq!(supervisor.failure().await, TaskFailure("failing"));
        }
    }
}
