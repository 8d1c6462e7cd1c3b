//! Membership requests and records.

use bolero::check;
use muster_cluster::members::{
    Formats, JoinDigest, LeaderPreference, MembershipCommand, MembershipRejection,
    MembershipRequest, Placement, StoredConf, Timeouts,
};
use muster_cluster::types::{GroupMember, ReplicaId, Timestamp};
use muster_fuzz::{Mutation, samples};

/// One request of each kind.
fn requests_of_all_kinds() -> Vec<Vec<u8>> {
    let founders: Vec<_> = (1..=3)
        .map(|id| GroupMember { id: ReplicaId(id), name: format!("r{id}"), address: "a:1".into() })
        .collect();
    let digest = JoinDigest([7; 32]);
    let first = MembershipCommand::CreateToken { digest, ttl_us: 9 };
    std::iter::successors(Some(first), next_kind)
        .map(|command| {
            MembershipRequest { initial_voters: founders.clone(), command }.encode().to_vec()
        })
        .collect()
}

/// The next kind. The match is exhaustive, so that new kinds must be added.
fn next_kind(command: &MembershipCommand) -> Option<MembershipCommand> {
    let (one, other) = (ReplicaId(1), ReplicaId(4));
    let text = |text: &str| text.to_owned();
    Some(match command {
        MembershipCommand::CreateToken { digest, .. } => {
            let (name, address, zone) = (text("r4"), text("d:1"), text("z"));
            MembershipCommand::Join { digest: *digest, name, address, zone }
        }
        MembershipCommand::Join { name, address, zone, .. } => {
            let (name, address, zone) = (name.clone(), address.clone(), zone.clone());
            MembershipCommand::Add { id: Some(other), name, address, zone, standby: true }
        }
        MembershipCommand::Add { .. } => {
            MembershipCommand::Promote { ids: vec![other], force: true }
        }
        MembershipCommand::Promote { .. } => {
            MembershipCommand::Remove { ids: vec![one, other], force: false }
        }
        MembershipCommand::Remove { .. } => {
            MembershipCommand::Replace { old: one, new: other, force: false }
        }
        MembershipCommand::Replace { .. } => {
            let why = MembershipRejection::BelowQuorum { healthy: 1, needed: 2 };
            MembershipCommand::CancelChange { change: 5, reason: why, only_if_not_applied: true }
        }
        MembershipCommand::CancelChange { .. } => MembershipCommand::SetTargetVoters { voters: 5 },
        MembershipCommand::SetTargetVoters { .. } => {
            MembershipCommand::SetDeadAfter { dead_after_us: Some(8) }
        }
        MembershipCommand::SetDeadAfter { .. } => {
            MembershipCommand::SetAddress { id: one, address: text("e:1") }
        }
        MembershipCommand::SetAddress { .. } => {
            MembershipCommand::ReplaceDeadVoter { dead: one, with: other }
        }
        MembershipCommand::ReplaceDeadVoter { .. } => {
            MembershipCommand::RaiseFormats { formats: Formats { group: 2, state: 7 } }
        }
        MembershipCommand::RaiseFormats { .. } => {
            MembershipCommand::AcceptClock { until: Timestamp(9) }
        }
        MembershipCommand::AcceptClock { .. } => {
            let placement =
                Placement { region: text("eu"), zone: text("z"), is_observer_only: true };
            MembershipCommand::SetPlacement { id: one, placement }
        }
        MembershipCommand::SetPlacement { .. } => {
            let regions = vec![text("eu"), text("us")];
            MembershipCommand::SetLeaderPreference(LeaderPreference { regions, interval_us: 9 })
        }
        MembershipCommand::SetLeaderPreference(_) => MembershipCommand::MoveLeader,
        MembershipCommand::MoveLeader => MembershipCommand::SetRoundTrip { round_trip_us: 9 },
        MembershipCommand::SetRoundTrip { .. } => {
            MembershipCommand::SetTimeouts(Some(Timeouts { election_us: 9, heartbeat_us: 3 }))
        }
        MembershipCommand::SetTimeouts(_) => return None,
    })
}

#[test]
fn membership_requests() {
    let good = requests_of_all_kinds();
    assert!(good.iter().all(|bytes| MembershipRequest::decode(bytes).is_some()));
    check!().with_iterations(20_000).with_type::<Mutation>().for_each(|damage| {
        if let Some(request) = MembershipRequest::decode(&damage.apply(&good)) {
            assert_eq!(MembershipRequest::decode(&request.encode()), Some(request));
        }
    });
}

/// The next step of a change is known for any record and configuration.
#[test]
fn configurations() {
    let good = samples("confs");
    assert!(good.iter().all(|bytes| StoredConf::decode(bytes).is_ok()));
    check!().with_iterations(10_000).with_type::<Mutation>().for_each(|damage| {
        if let Ok(stored) = StoredConf::decode(&damage.apply(&good)) {
            if let Some(record) = &stored.record {
                drop(record.next_conf_change(&stored.conf));
            }
            assert_eq!(StoredConf::decode(&stored.encode()), Ok(stored));
        }
    });
}
