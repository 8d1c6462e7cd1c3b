//! The addresses of the members at the start, from the log and the settings.
//!
//! The applied group record may be older than the log, and the commit index may be known only to
//! peers. So the addresses are taken from all entries of the log, committed or not.

use std::collections::BTreeMap;

use crate::client_sessions::{self, Envelope};
use crate::core::Core;
use crate::group::StartError;
use crate::log::LogEntry;
use crate::members::{GroupRecord, LogPosition, MembershipRequest};
use crate::types::{GroupMember, ReplicaId, Timestamp};

/// The membership requests in the log. Invalid ones are reported when they are applied.
pub(super) fn membership_requests(entries: &[LogEntry]) -> Vec<(u64, MembershipRequest)> {
    let request = |entry: &LogEntry| {
        let envelope = Envelope::read(entry.data.clone()).ok()?;
        Some((entry.index, MembershipRequest::decode(&envelope.membership_request)?))
    };
    entries
        .iter()
        .filter(|entry| entry.kind == client_sessions::MEMBERSHIP_REQUEST)
        .filter_map(request)
        .collect()
}

/// The group record after these `requests`; used only for the addresses.
pub(super) fn latest_record(core: &Core, requests: Vec<(u64, MembershipRequest)>) -> GroupRecord {
    let mut record = GroupRecord::clone(core.record());
    for (index, request) in requests {
        if index > record.revision {
            let place = LogPosition { index, time: Timestamp(0) };
            record.apply(place, None, request, core.conf());
        }
    }
    record
}

/// The addresses by member name: the configured one first, then the recorded one.
///
/// # Errors
/// If the address of an initial member is unknown. The log has it only after a membership change.
pub(super) fn member_addresses(
    settings: BTreeMap<String, String>,
    record: &GroupRecord,
    me: ReplicaId,
) -> Result<BTreeMap<String, Vec<String>>, StartError> {
    let is_unknown = |member: &&GroupMember| member.id != me && member.address.is_empty();
    if record.revision == 0 && record.initial_voters.iter().any(|member| is_unknown(&member)) {
        let unknown = record.initial_voters.iter().filter(is_unknown);
        let names: Vec<&str> = unknown.map(|member| member.name.as_str()).collect();
        return Err(StartError::NoAddresses(names.join(", ")));
    }
    let mut places: BTreeMap<String, Vec<String>> =
        settings.into_iter().map(|(name, address)| (name, vec![address])).collect();
    for GroupMember { name, address, .. } in record.member_addresses() {
        places.entry(name).or_default().push(address);
    }
    Ok(places)
}
