//! Lets a new pod join with the volume of a removed replica, as when a group shrinks and grows again.
//!
//! The pod that was removed must stay out: it keeps restarting until its `StatefulSet` has shrunk.
//! So the data folder names the last pod that has served as a member.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use muster_config::Config;
use muster_replica::Reader;

const MEMBER_FILE: &str = "pod";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct PodVolume {
    data: PathBuf,
    pod_uid: String,
}

impl PodVolume {
    /// None unless the replica is a pod that can join by itself.
    pub(super) fn of(config: &Config) -> Option<PodVolume> {
        config.auto_join.as_ref()?;
        Some(PodVolume { data: config.data.clone(), pod_uid: config.pod_uid.clone()? })
    }

    /// Waits until a leader confirms the state of this replica, which it does only for members.
    pub(super) async fn note_membership(self, reader: Reader) {
        while !reader.has_caught_up() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Err(error) = fs::write(self.data.join(MEMBER_FILE), &self.pod_uid) {
            tracing::warn!(%error, "cannot store the UID of the pod");
        }
    }

    /// For a replica that has stopped because it was removed. Returns the new name of its data
    /// folder, or none if this pod is the removed one.
    pub(super) fn set_aside(&self) -> io::Result<Option<PathBuf>> {
        let last_member = fs::read(self.data.join(MEMBER_FILE)).unwrap_or_default();
        if last_member == self.pod_uid.as_bytes() {
            return Ok(None);
        }

        let removed = self.data.with_added_extension("removed");
        if removed.exists() {
            fs::remove_dir_all(&removed)?;
        }
        fs::rename(&self.data, &removed)?;
        Ok(Some(removed))
    }
}
