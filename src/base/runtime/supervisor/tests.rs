use std::future::pending;

use tokio::sync::mpsc;

use super::*;

fn failure(supervisor: &Supervisor) -> Option<&'static str> {
    supervisor.failure().now_or_never().map(|failure| failure.0)
}

#[tokio::test]
async fn an_essential_task_must_neither_panic_nor_return() {
    let supervisor = Supervisor::default();
    supervisor.essential("running", pending::<()>());
    supervisor.essential("panics", async { panic!("test") }).await.unwrap_err();
    supervisor.essential("later", async {}).await.unwrap();
    assert_eq!(failure(&supervisor), Some("panics"));

    let supervisor = Supervisor::default();
    supervisor.essential("returns", async {});
    assert_eq!(supervisor.failure().await, TaskFailure("returns"));
}

#[tokio::test]
async fn a_task_that_runs_once_may_return_but_not_panic() {
    let supervisor = Supervisor::default();
    supervisor.once("returns", async {}).await.unwrap();
    assert_eq!(failure(&supervisor), None);
    supervisor.once("panics", async { panic!("test") }).await.unwrap_err();
    assert_eq!(failure(&supervisor), Some("panics"));
}

#[tokio::test]
async fn a_thread_that_panics_is_reported() {
    let supervisor = Supervisor::default();
    let guard = supervisor.guard("thread");
    std::thread::spawn(move || {
        let _guard = guard;
        panic!("test");
    });
    assert_eq!(supervisor.failure().await, TaskFailure("thread"));
}

#[tokio::test]
async fn a_restartable_task_starts_again_after_a_panic_of_its_blocking_work() {
    let supervisor = Supervisor::default();
    let (started, mut starts) = mpsc::channel(2);
    supervisor.restartable("job", started, |started| {
        started.try_send(Instant::now()).unwrap();
        blocking(|| panic!("test"))
    });
    assert_eq!(supervisor.recently_restarted(), None);
    let (first, second) = (starts.recv().await.unwrap(), starts.recv().await.unwrap());
    assert!(second - first >= Duration::from_secs(1));
    assert_eq!(supervisor.recently_restarted(), Some("job"));
    assert_eq!(failure(&supervisor), None);
}

#[tokio::test]
async fn a_restartable_task_must_not_return() {
    let supervisor = Supervisor::default();
    supervisor.restartable("job", (), |()| async {});
    assert_eq!(supervisor.failure().await, TaskFailure("job"));
}

#[test]
fn a_restart_is_reported_for_a_limited_time() {
    let supervisor = Supervisor::default();
    supervisor.last_restart.send_replace(Some(("job", Instant::now() - RESTART_REPORT_TIME)));
    assert_eq!(supervisor.recently_restarted(), None);
}
