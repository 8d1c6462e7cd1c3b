use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};

use tokio::sync::oneshot;

use crate::group::StartError;

/// Exit code of a replica that was removed from its group. A restart fails again until the data
/// folder is emptied and the replica joins again.
pub const EXIT_REMOVED: u8 = 79;
/// Exit code of a process that a peer rejects as a copy. A restart finds out whether that is right.
pub(super) const EXIT_EXCLUDED: u8 = 75;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaExit {
    /// The exit code of the process: 0 requested, 70 I/O or internal error, 71 damaged data, 75
    /// rejected as a copy, 78 invalid settings or replaced group, and [`EXIT_REMOVED`].
    pub exit_code: u8,
    pub reason: String,
}

impl ReplicaExit {
    pub(crate) fn requested() -> Self {
        Self { exit_code: 0, reason: "shutdown requested".to_owned() }
    }
}

pub(crate) struct ExitNotifier {
    notify: Mutex<Option<oneshot::Sender<ReplicaExit>>>,
}

impl ExitNotifier {
    pub(crate) fn new() -> (Self, oneshot::Receiver<ReplicaExit>) {
        let (sender, receiver) = oneshot::channel();
        (Self { notify: Mutex::new(Some(sender)) }, receiver)
    }

    /// Returns whether this was the first one.
    pub(crate) fn notify(&self, ended: ReplicaExit) -> bool {
        let sender = self.notify.lock().unwrap_or_else(PoisonError::into_inner).take();
        sender.is_some_and(|sender| {
            let _dropped = sender.send(ended);
            true
        })
    }
}

/// Runs the body of a thread. Converts an error or a panic into the reason for stopping the
/// replica.
pub(super) fn run_thread(
    name: &str,
    thread: impl FnOnce() -> Result<(), StartError>,
) -> Option<ReplicaExit> {
    match catch_unwind(AssertUnwindSafe(thread)) {
        Ok(Ok(())) => None,
        Ok(Err(error)) => {
            Some(ReplicaExit { exit_code: error.exit_code(), reason: format!("{name}: {error}") })
        }
        Err(panic) => Some(ReplicaExit {
            exit_code: 70,
            reason: format!("{name}: panicked: {}", panic_message(panic.as_ref())),
        }),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("unknown reason")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_as_an_internal_error() {
        let ended = run_thread("core", || panic!("test")).unwrap();
        let reason = "core: panicked: test".to_owned();
        assert_eq!(ended, ReplicaExit { exit_code: 70, reason });
        assert_eq!(run_thread("core", || Ok(())), None);
    }
}
