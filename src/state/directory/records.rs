//! Directories in snapshots.

use muster_log::DirectoryRecords;

use super::{Directories, Directory};
use crate::snapshot::RecordChunks;

impl Directories {
    pub(crate) fn records(&self) -> impl Iterator<Item = DirectoryRecords> + Send + '_ {
        self.by_connector.iter().flat_map(|(id, directory)| {
            directory.records().map(|part| DirectoryRecords { connector_id: id.clone(), ..part })
        })
    }

    pub(crate) fn load(&mut self, records: DirectoryRecords) {
        let directory = self.by_connector.entry(records.connector_id).or_default();
        if let Some(status) = records.status {
            directory.status = status;
        }
        for removal in records.removals {
            let user_id = removal.finding.as_ref().map(|finding| finding.user_id.clone());
            directory.pending.insert(user_id.unwrap_or_default(), removal);
        }
        for resource in records.resources {
            directory.scim.set(resource);
        }
        for membership in records.memberships {
            directory.scim.add_member(membership.group, membership.user);
        }
    }
}

impl Directory {
    fn records(&self) -> impl Iterator<Item = DirectoryRecords> + Send + '_ {
        let empty = DirectoryRecords::default;
        let status = DirectoryRecords { status: Some(self.status.clone()), ..empty() };
        let removals = RecordChunks::of(self.pending.values().cloned())
            .map(move |removals| DirectoryRecords { removals, ..empty() });
        let resources = RecordChunks::of(self.scim.resources().cloned())
            .map(move |resources| DirectoryRecords { resources, ..empty() });
        let memberships = RecordChunks::of(self.scim.memberships())
            .map(move |memberships| DirectoryRecords { memberships, ..empty() });

        std::iter::once(status).chain(removals).chain(resources).chain(memberships)
    }
}
