//! Groups with a rare backup schedule, whose backups a test wants to know exactly.

use muster_pachyderm::enterprise_v2::State;

use super::authority::code;
use super::replicas::Replicas;
use super::wait;

/// Activates a license at the replica `at`, and waits until the leader has no backup left to write.
///
/// The first license gives the empty backup of a new group a successor. Without this wait, that would
/// race with the manual backups of the test.
pub(crate) async fn activate_and_wait_for_backups(replicas: &Replicas, at: usize) {
    let largest_size = || {
        (0..replicas.len()).filter_map(|at| replicas.metric(at, "muster_backup_size_bytes")).max()
    };
    let client = replicas.client(at);
    if client.license_state().await.unwrap() == State::Active {
        return;
    }

    let first_size = wait::until("a scheduled backup", largest_size);
    client.activate(&code()).await.unwrap();
    wait::until("a backup with the license", || largest_size().filter(|size| *size > first_size));
}
