//! Writes the result of a migration as a snapshot file.

use std::fs::File;
use std::io;
use std::path::Path;

use bytes::Bytes;
use muster_backup::disaster_recovery;
use muster_cluster::client_sessions::StateSnapshot;
use muster_cluster::snapshot::{FileSnapshots, SnapshotMeta, SnapshotStore as _};
use muster_cluster::types::{GroupId, Timestamp};
use muster_replica::Machine;
use muster_state::State;
use tempfile::NamedTempFile;

/// Creates `file`, which only its owner can read. It gets its name after it was verified; an existing
/// file is not replaced.
pub(crate) fn write_snapshot(state: State, file: &Path) -> io::Result<()> {
    let parent = file.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let folder = tempfile::tempdir_in(parent)?;
    // It belongs to no group: a restore creates one.
    let group = GroupId(0);
    let index = state.index();
    let term = 1;
    let time = Timestamp(state.time().as_micros());
    let meta = SnapshotMeta { group, index, term, conf: Bytes::new(), time, digest: 0 };
    let snapshot = StateSnapshot::<Machine>::initial(index, term, time, state);
    let store = FileSnapshots::open(folder.path()).map_err(io::Error::other)?;
    store.write(meta, &mut snapshot.records()).map_err(io::Error::other)?;

    let mut draft = NamedTempFile::new_in(parent)?;
    let written = store.path(index).ok_or(io::ErrorKind::NotFound)?;
    io::copy(&mut File::open(written)?, &mut draft)?;
    draft.as_file().sync_all()?;
    disaster_recovery::verify(draft.path()).map_err(io::Error::other)?;
    draft.persist_noclobber(file)?;
    Ok(())
}
