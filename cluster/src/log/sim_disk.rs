//! A simulated disk that loses unsynced sectors in a crash and can fail operations.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use rand::RngExt;

use super::LogDisk;

const SECTOR: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    written: Vec<u8>,
    synced: Vec<u8>,
    /// All contents of each sector since the last sync.
    unsynced: BTreeMap<usize, Vec<Vec<u8>>>,
    operations: u64,
    fails_after: Option<(u64, io::ErrorKind)>,
    has_failed: bool,
}

impl SimDisk {
    pub(super) fn with_content(content: Vec<u8>) -> SimDisk {
        let disk = SimDisk::default();
        disk.inner().synced.clone_from(&content);
        disk.inner().written = content;
        disk
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    pub(super) fn content(&self) -> Vec<u8> {
        self.inner().written.clone()
    }

    pub(super) fn operations(&self) -> u64 {
        self.inner().operations
    }

    /// After `more` writes or syncs, every operation fails with `kind`.
    pub(super) fn fail_after(&self, more: u64, kind: io::ErrorKind) {
        let mut inner = self.inner();
        inner.fails_after = Some((inner.operations + more, kind));
        inner.has_failed = false;
    }

    /// The disk after a crash: each unsynced sector has one of its contents since the last sync.
    pub(super) fn crash(&self, rng: &mut impl RngExt) -> SimDisk {
        let inner = self.inner();
        let mut content = inner.synced.clone();
        if rng.random_bool(0.5) {
            content.resize(inner.written.len(), 0);
        }
        for (sector, versions) in &inner.unsynced {
            let pick = rng.random_range(0..=versions.len());
            let Some(version) = versions.get(pick) else {
                continue;
            };
            let start = sector * SECTOR;
            if content.len() < start + version.len() {
                content.resize(start + version.len(), 0);
            }
            content[start..start + version.len()].copy_from_slice(version);
        }
        SimDisk::with_content(content)
    }
}

impl Inner {
    fn count_operation(&mut self) -> io::Result<()> {
        self.check_failure()?;
        self.operations += 1;
        Ok(())
    }

    fn put(&mut self, start: usize, data: &[u8]) {
        let end = start + data.len();
        if end > self.written.len() {
            self.written.resize(end, 0);
        }
        self.written[start..end].copy_from_slice(data);
        for sector in start / SECTOR..end.div_ceil(SECTOR) {
            let upto = self.written.len().min((sector + 1) * SECTOR);
            let version = self.written[sector * SECTOR..upto].to_vec();
            self.unsynced.entry(sector).or_default().push(version);
        }
    }

    fn check_failure(&self) -> io::Result<()> {
        match self.fails_after {
            Some((at, kind)) if self.operations >= at => Err(kind.into()),
            _ => Ok(()),
        }
    }
}

impl LogDisk for SimDisk {
    fn size(&self) -> io::Result<u64> {
        Ok(self.inner().written.len() as u64)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let inner = self.inner();
        let start = usize::try_from(offset).unwrap();
        let found =
            inner.written.get(start..start + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut inner = self.inner();
        let start = usize::try_from(offset).unwrap();
        if let Err(error) = inner.count_operation() {
            if !std::mem::replace(&mut inner.has_failed, true) {
                // A failing write may write a part of the data.
                inner.put(start, &data[..data.len() / 2 / SECTOR * SECTOR]);
            }
            return Err(error);
        }
        inner.put(start, data);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut inner = self.inner();
        let worked = inner.count_operation();
        let unsynced = std::mem::take(&mut inner.unsynced);
        // After a failed sync the operating system marks the pages clean and never writes them.
        worked?;
        let Inner { written: now, synced, .. } = &mut *inner;
        synced.resize(now.len(), 0);
        for sector in unsynced.into_keys() {
            let range = sector * SECTOR..now.len().min((sector + 1) * SECTOR);
            synced[range.clone()].copy_from_slice(&now[range]);
        }
        Ok(())
    }
}
