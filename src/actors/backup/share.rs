//! Notices that the share of a backup directory is no longer mounted. The mount point then is an
//! ordinary directory, so backups would seem to work, and would be lost together with the host.
//!
//! The replica remembers where the file system of the directory begins. Without the share, that place
//! moves towards the root.

use std::path::{Path, PathBuf};

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_backup::{BackupError, BackupStore, Destination};
use muster_base::runtime::supervisor;
use serde::{Deserialize, Serialize};

use super::{BackupActor, Backups};
use crate::context::ServerContext;
use crate::context::notes::Note;

const NOTE: &str = "backup-mount.json";
pub(super) const NOT_MOUNTED: &str = "the network share of the backup directory is not mounted";

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Mount {
    directory: PathBuf,
    mount_point: PathBuf,
}

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckShare;

/// Every voter can tell without writing that its next backup would fail. It reports that as a failed
/// attempt, so that the attempts which follow belong to the same incident, and end it.
impl Handler<CheckShare> for BackupActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckShare, _: &mut Self::Context) -> Self::Result {
        let Backups { server, options } = self.backups;
        if self.retry.is_some() || server.config.placement.is_observer_only {
            return Box::pin(actix::fut::ready(()));
        }

        let checking = check_is_mounted(server, &options.destination).into_actor(self);
        Box::pin(checking.map(|checked, this, _| {
            if let Err(error) = checked {
                this.fail(&error, tokio::time::Instant::now());
            }
        }))
    }
}

/// Opens the destination for writing, with the server's keys.
pub(super) async fn open(
    server: &'static ServerContext,
    destination: &'static Destination,
) -> Result<BackupStore, BackupError> {
    check_is_mounted(server, destination).await?;
    let store = supervisor::blocking(move || match destination {
        Destination::Folder(folder) if server.config.owns_backup_folder(folder) => {
            BackupStore::create(destination)
        }
        Destination::Folder(_) | Destination::Bucket { .. } => BackupStore::open(destination),
    });
    Ok(store.await?.with_keys(server.config.backup_keys.clone()))
}

async fn check_is_mounted(
    server: &ServerContext,
    destination: &Destination,
) -> Result<(), BackupError> {
    let Destination::Folder(directory) = destination else { return Ok(()) };
    let Some(current) = mount_of(directory).await else { return Ok(()) };

    let note = Note::new(server, NOTE);
    let earlier = note.read::<Mount>().await;
    if earlier.as_ref() == Some(&current) {
        return Ok(());
    }
    if let Some(earlier) = earlier
        && earlier.directory == current.directory
        && earlier.mount_point.starts_with(&current.mount_point)
    {
        return Err(BackupError::Store(format!(
            "{NOT_MOUNTED}: mount {}, or delete {} if the directory is meant to be local",
            earlier.mount_point.display(),
            note.path.display()
        )));
    }

    note.write(&current).await;
    Ok(())
}

/// `None` if the system does not tell its mounts.
async fn mount_of(directory: &Path) -> Option<Mount> {
    // The directory itself may be inside the missing share. Its `.` triggers an automatic mount.
    let absolute = std::path::absolute(directory).ok()?;
    let mut resolved = None;
    for existing in absolute.ancestors() {
        drop(tokio::fs::metadata(existing.join(".")).await);
        if let Ok(real) = tokio::fs::canonicalize(existing).await {
            resolved = Some(real.join(absolute.strip_prefix(existing).ok()?));
            break;
        }
    }

    let directory = resolved?;
    let mounts = tokio::fs::read("/proc/self/mountinfo").await.ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    Some(Mount { mount_point: mount_point(&directory, &mounts)?, directory })
}

/// A directory that is bound onto itself, as in the sandbox of systemd, counts as no mount.
fn mount_point(directory: &Path, mountinfo: &str) -> Option<PathBuf> {
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3).map(|it| PathBuf::from(it.replace("\\040", " ")));
        fields.next().zip(fields.next())
    });
    // Of several mounts at one place, the last one is on top.
    let (mut source, mut point) = mounts
        .filter(|(_, point)| directory.starts_with(point))
        .max_by_key(|(_, point)| point.components().count())?;

    while source.file_name().is_some() && source.file_name() == point.file_name() {
        source.pop();
        point.pop();
    }
    Some(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_real_mount_counts() {
        let root = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n";
        let share = "30 22 0:50 / /mnt/all\\040backups rw - nfs4 nas:/export rw\n";
        let in_sandbox =
            "31 30 0:50 /muster /mnt/all\\040backups/muster rw - nfs4 nas:/export rw\n";
        let sandbox_alone = "31 22 8:1 /mnt/all\\040backups/muster /mnt/all\\040backups/muster rw - ext4 /dev/sda1 rw\n";

        for (mounts, expected) in [
            ([root, share, ""], "/mnt/all backups"),
            ([root, share, in_sandbox], "/mnt/all backups"),
            ([root, "", ""], "/"),
            ([root, sandbox_alone, ""], "/"),
        ] {
            let found = mount_point(Path::new("/mnt/all backups/muster"), &mounts.concat());
            assert_eq!(found.unwrap(), Path::new(expected), "{mounts:?}");
        }
    }
}
