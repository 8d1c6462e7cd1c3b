//! Keeps the attributes of a deleted cluster, so that it has them again when it is registered anew.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use imbl::OrdMap;
use muster_log::record::Kind;
use muster_log::{self as log, DeletedAttributesRecords};

use super::attributes::Attributes;
use super::{Fleet, SharedCluster};
use crate::limits;
use crate::snapshot::RecordChunks;
use crate::time::LogTime;

/// Attributes of deleted clusters with the time of their deletion, for a later registration with the
/// same ID.
pub(crate) type DeletedAttributes = OrdMap<Arc<str>, (LogTime, Arc<Attributes>)>;

impl Fleet {
    pub(crate) fn deleted_attributes_records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let deleted = self.deleted_attributes.iter().map(|(id, (deleted, attributes))| {
            log::DeletedAttributes {
                id: id.as_ref().to_owned(),
                deleted_us: deleted.as_micros(),
                attributes: Some(attributes.to_proto()),
            }
        });
        RecordChunks::of(deleted)
            .map(|clusters| Kind::DeletedAttributes(DeletedAttributesRecords { clusters }))
    }

    pub(crate) fn load_deleted_attributes(&mut self, records: DeletedAttributesRecords) {
        for record in records.clusters {
            let attributes = Attributes::load(&record.attributes.unwrap_or_default());
            let deleted = (LogTime::from_micros(record.deleted_us), Arc::new(attributes));
            self.deleted_attributes.insert(Arc::from(record.id), deleted);
        }
    }

    /// Keeps the attributes for a later registration with the same ID. There is a limit; the oldest
    /// ones are removed first.
    pub(crate) fn keep_attributes<'a>(
        &mut self,
        clusters: impl IntoIterator<Item = (&'a Arc<str>, &'a SharedCluster)>,
        now: LogTime,
    ) {
        let kept = &mut self.deleted_attributes;
        let new = clusters.into_iter().filter_map(|(id, it)| Some((id, it.attributes.as_ref()?)));
        // Built at the first removal.
        let mut oldest_first: Option<BinaryHeap<_>> = None;
        for (id, attributes) in new.take(limits::DELETED_ATTRIBUTES_MAX) {
            if kept.len() >= limits::DELETED_ATTRIBUTES_MAX {
                let oldest_first = oldest_first.get_or_insert_with(|| {
                    kept.iter().map(|(id, (time, _))| Reverse((*time, Arc::clone(id)))).collect()
                });
                if let Some(Reverse((_, oldest))) = oldest_first.pop() {
                    kept.remove(&oldest);
                }
                oldest_first.push(Reverse((now, Arc::clone(id))));
            }
            kept.insert(Arc::clone(id), (now, Arc::clone(attributes)));
        }
    }
}
