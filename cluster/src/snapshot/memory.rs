//! Snapshots in memory, for simulated replicas. Clones share the content, so that it survives
//! simulated crashes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::meta::SnapshotDigest;
use super::{
    ChunkSink, MAX_CHUNK, SnapshotError, SnapshotMeta, SnapshotReader, SnapshotReceiver,
    SnapshotStore,
};

const SNAPSHOTS_KEPT: usize = 2;

type StoredSnapshots = BTreeMap<(u64, u64), (SnapshotMeta, Vec<Bytes>)>;

#[derive(Clone, Debug, Default)]
pub struct MemorySnapshots {
    snapshots: Arc<Mutex<StoredSnapshots>>,
}

impl MemorySnapshots {
    pub fn new() -> MemorySnapshots {
        MemorySnapshots::default()
    }

    fn snapshots(&self) -> MutexGuard<'_, StoredSnapshots> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn create(&self, meta: SnapshotMeta) -> MemoryWriter {
        MemoryWriter {
            store: self.clone(),
            meta,
            chunks: Vec::new(),
            digest: SnapshotDigest::default(),
        }
    }
}

impl SnapshotStore for MemorySnapshots {
    fn write(
        &self,
        meta: SnapshotMeta,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<SnapshotMeta, SnapshotError> {
        let mut draft = self.create(meta);
        for chunk in chunks {
            draft.push(&chunk)?;
        }
        Ok(draft.publish())
    }

    fn latest(&self) -> Result<Option<SnapshotMeta>, SnapshotError> {
        Ok(self.snapshots().values().next_back().map(|(meta, _)| meta.clone()))
    }

    fn open(&self, index: u64) -> Result<SnapshotReader, SnapshotError> {
        let held = self.snapshots();
        let (meta, chunks) = held
            .range((index, 0)..=(index, u64::MAX))
            .next_back()
            .map(|(_, snapshot)| snapshot.clone())
            .ok_or(SnapshotError::Missing { index })?;
        Ok(SnapshotReader { meta, chunks: Box::new(chunks.into_iter().map(Ok)) })
    }

    fn receive(&self, meta: SnapshotMeta) -> Result<SnapshotReceiver, SnapshotError> {
        Ok(SnapshotReceiver { sink: Box::new(self.create(meta)) })
    }

    fn path(&self, _index: u64) -> Option<PathBuf> {
        None
    }
}

struct MemoryWriter {
    store: MemorySnapshots,
    meta: SnapshotMeta,
    chunks: Vec<Bytes>,
    digest: SnapshotDigest,
}

impl MemoryWriter {
    fn publish(self) -> SnapshotMeta {
        let meta = SnapshotMeta { digest: self.digest.crc, ..self.meta };
        let mut held = self.store.snapshots();
        held.insert((meta.index, meta.term), (meta.clone(), self.chunks));
        while held.len() > SNAPSHOTS_KEPT {
            held.pop_first();
        }
        meta
    }
}

impl ChunkSink for MemoryWriter {
    fn push(&mut self, chunk: &Bytes) -> Result<(), SnapshotError> {
        if chunk.len() > MAX_CHUNK {
            return Err(SnapshotError::TooLarge { length: chunk.len() });
        }
        self.digest.add(chunk);
        self.chunks.push(chunk.clone());
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<SnapshotMeta, SnapshotError> {
        if self.digest.crc != self.meta.digest {
            return Err(SnapshotError::Rejected {
                what: "its checksum differs from the announced one".to_owned(),
            });
        }
        Ok(self.publish())
    }
}
