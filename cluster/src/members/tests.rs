//! Tests of the group record without a group.

use super::*;
use crate::types::{GroupMember, RequestId};

fn member(id: u64) -> GroupMember {
    GroupMember { id: ReplicaId(id), name: format!("r{id}"), address: format!("r{id}:1") }
}

fn digest(token: &str) -> JoinDigest {
    JoinDigest::new(token)
}

struct TestRecord {
    record: GroupRecord,
    conf: Conf,
    index: u64,
}

impl TestRecord {
    fn new(founders: u64) -> Self {
        let founders: Vec<GroupMember> = (1..=founders).map(member).collect();
        let conf = Conf::from_voters(founders.iter().map(|founder| founder.id));
        Self { record: GroupRecord::from_settings(founders.clone(), &founders), conf, index: 1 }
    }

    fn next_position(&mut self) -> LogPosition {
        self.index += 1;
        LogPosition { index: self.index, time: Timestamp(1_000 * self.index) }
    }

    fn apply(
        &mut self,
        request: Option<RequestId>,
        command: MembershipCommand,
    ) -> MembershipOutcome {
        let position = self.next_position();
        let membership_request =
            MembershipRequest { initial_voters: self.record.initial_voters.clone(), command };
        let membership_request = MembershipRequest::decode(&membership_request.encode()).unwrap();
        let outcome = self.record.apply(position, request, membership_request, &self.conf);
        assert_eq!(MembershipOutcome::decode(&outcome.encode()), outcome);
        outcome
    }

    fn execute(&mut self, command: MembershipCommand) -> MembershipOutcome {
        self.apply(None, command)
    }

    fn rejection(&mut self, command: MembershipCommand) -> MembershipRejection {
        match self.execute(command) {
            MembershipOutcome::Rejected(refusal) => refusal,
            other => panic!("{other:?}"),
        }
    }

    fn join(&mut self, token: &str, name: &str, address: &str) -> MembershipOutcome {
        let (name, address) = (name.to_owned(), address.to_owned());
        self.execute(MembershipCommand::Join {
            digest: digest(token),
            name,
            address,
            zone: String::new(),
        })
    }

    fn add(&mut self, id: u64) {
        let GroupMember { id, name, address } = member(id);
        let (zone, standby) = (String::new(), false);
        let add = MembershipCommand::Add { id: Some(id), name, address, zone, standby };
        assert_eq!(self.execute(add), MembershipOutcome::Added { replica: id });
        self.apply_conf_changes();
    }

    /// Applies all pending configuration changes; returns their number.
    fn apply_conf_changes(&mut self) -> usize {
        let mut count = 0;
        while let Some(step) = self.record.next_conf_change(&self.conf) {
            let position = self.next_position();
            self.conf = self.record.apply_conf_change(position, &step, &self.conf).unwrap();
            count += 1;
        }
        let stored = StoredConf { conf: self.conf.clone(), record: Some(self.record.clone()) };
        assert_eq!(StoredConf::decode(&stored.encode()).unwrap(), stored);
        count
    }

    fn voters(&self) -> Vec<u64> {
        self.conf.voters.iter().map(|id| id.0).collect()
    }
}

fn ids(ids: &[u64]) -> Vec<ReplicaId> {
    ids.iter().copied().map(ReplicaId).collect()
}

fn promote(wanted: &[u64]) -> MembershipCommand {
    MembershipCommand::Promote { ids: ids(wanted), force: false }
}

fn remove(unwanted: &[u64]) -> MembershipCommand {
    MembershipCommand::Remove { ids: ids(unwanted), force: false }
}

#[test]
fn configurations_without_a_record_can_be_decoded() {
    let mut raft =
        raft::eraftpb::ConfState { voters: vec![3, 1, 2], ..raft::eraftpb::ConfState::default() };
    let bytes = protobuf::Message::write_to_bytes(&raft).unwrap();
    let stored = StoredConf::decode(&bytes).unwrap();
    assert_eq!(stored, StoredConf { conf: Conf::from_voters(ids(&[1, 2, 3])), record: None });
    raft.voters.sort_unstable();
    let sorted = protobuf::Message::write_to_bytes(&raft).unwrap();
    assert_eq!(stored.encode(), sorted, "the encoding is unchanged");
}

#[test]
fn the_first_request_stores_the_initial_voters() {
    let mut group = TestRecord::new(3);
    // The settings of this replica have other addresses.
    for founder in &mut group.record.initial_voters {
        founder.address = "elsewhere:1".to_owned();
    }
    assert_eq!(
        group.execute(MembershipCommand::SetTargetVoters { voters: 5 }),
        MembershipOutcome::Done
    );
    assert_eq!((group.record.revision, group.record.target_voters), (2, 5));
    assert!(group.record.members.values().all(|record| record.member.address == "elsewhere:1"));
    assert_eq!(group.record.voters().count(), 3);
}

#[test]
fn a_join_token_is_valid_for_one_replica_until_it_expires() {
    let mut group = TestRecord::new(1);
    let mint = |token, ttl_us| MembershipCommand::CreateToken { digest: digest(token), ttl_us };
    assert_eq!(
        group.join("a", "x", "x:1"),
        MembershipOutcome::Rejected(MembershipRejection::TokenUnknown)
    );
    assert_eq!(
        group.execute(mint("a", 50_000)),
        MembershipOutcome::TokenCreated { expires: Timestamp(53_000) }
    );
    let admitted = group.join("a", "x", "x:1");
    assert!(matches!(admitted, MembershipOutcome::Added { .. }));
    assert_eq!(group.join("a", "x", "x:1"), admitted, "a retry gets the same result");
    assert_eq!(
        group.join("a", "y", "y:1"),
        MembershipOutcome::Rejected(MembershipRejection::TokenUsed)
    );
    group.execute(mint("b", 500));
    assert_eq!(
        group.join("b", "y", "y:1"),
        MembershipOutcome::Rejected(MembershipRejection::TokenExpired)
    );
    assert_eq!(format!("{:?}", digest("a")), "JoinDigest", "the digest is not logged");
}

#[test]
fn the_number_of_tokens_is_limited_and_expired_ones_are_deleted() {
    let mut group = TestRecord::new(1);
    for number in 0..MAX_TOKENS {
        let digest = digest(&number.to_string());
        group.execute(MembershipCommand::CreateToken { digest, ttl_us: 10_000_000 });
    }
    let more = || MembershipCommand::CreateToken { digest: digest("more"), ttl_us: 1 };
    assert!(matches!(group.rejection(more()), MembershipRejection::TooMany { .. }));
    group.index += 20_000;
    assert!(matches!(group.execute(more()), MembershipOutcome::TokenCreated { .. }));
}

#[test]
fn names_and_addresses_must_be_valid_and_unique() {
    let mut group = TestRecord::new(2);
    let add = |name: &str, address: &str| MembershipCommand::Add {
        id: None,
        name: name.to_owned(),
        address: address.to_owned(),
        zone: String::new(),
        standby: false,
    };
    for (name, address) in [("", "h:1"), ("a b", "h:1"), ("x", "h"), ("x", "h:0"), ("x", ":1")] {
        assert!(
            matches!(group.rejection(add(name, address)), MembershipRejection::InvalidText(_)),
            "{name} {address}"
        );
    }
    assert_eq!(
        group.rejection(add("x", "r2:1")),
        MembershipRejection::AddressTaken("r2:1".to_owned())
    );
    // A replica with the name of a member replaces it after a disk loss.
    let MembershipOutcome::Added { replica } = group.execute(add("r2", "r2:1")) else { panic!() };
    assert_eq!(group.record.members[&replica].replaces, Some(ReplicaId(2)));
    assert_eq!(group.rejection(add("r2", "r2:2")), MembershipRejection::NameTaken("r2".to_owned()));
}

#[test]
fn a_member_with_the_name_of_a_voter_can_replace_only_that_voter() {
    let mut group = TestRecord::new(3);
    group.add(4);
    let (name, address, zone) = ("r3".to_owned(), "r5:1".to_owned(), String::new());
    let id = Some(ReplicaId(5));
    group.execute(MembershipCommand::Add { id, name, address, zone, standby: true });
    group.apply_conf_changes();
    let (old, new) = (ReplicaId(3), ReplicaId(5));
    let stands_for = MembershipRejection::ReplacesVoter { new, old };
    let promote = |force| MembershipCommand::Promote { ids: ids(&[4, 5]), force };
    assert_eq!(group.rejection(promote(false)), stands_for);
    let other = MembershipCommand::Replace { old: ReplicaId(1), new, force: false };
    assert_eq!(group.rejection(other), stands_for);
    group.execute(MembershipCommand::Replace { old, new, force: false });
    group.apply_conf_changes();
    assert_eq!(group.voters(), [1, 2, 5]);
    let back = MembershipCommand::Replace { old: new, new: ReplicaId(4), force: false };
    assert!(
        matches!(group.execute(back), MembershipOutcome::Started { .. }),
        "the restriction ends with the removal of the old voter"
    );
}

#[test]
fn a_repeated_command_is_applied_once() {
    let mut group = TestRecord::new(1);
    let request = RequestId { replica: ReplicaId(1), incarnation: 1, sequence: 9 };
    let add = || MembershipCommand::Add {
        id: None,
        name: "x".to_owned(),
        address: "x:1".to_owned(),
        zone: String::new(),
        standby: false,
    };
    let first = group.apply(Some(request), add());
    assert_eq!(group.apply(Some(request), add()), first);
    assert_eq!(group.record.members.len(), 2);
    for sequence in 10..200 {
        group.apply(
            Some(RequestId { sequence, ..request }),
            MembershipCommand::SetTargetVoters { voters: 3 },
        );
    }
    assert_eq!(group.record.outcomes.len(), MAX_STORED_RESULTS);
}

#[test]
fn the_number_of_voters_stays_odd() {
    let mut group = TestRecord::new(1);
    for id in 2..=5 {
        group.add(id);
    }
    assert_eq!(group.rejection(promote(&[2])), MembershipRejection::EvenVoters(2));
    assert!(matches!(group.execute(promote(&[2, 3])), MembershipOutcome::Started { .. }));
    assert_eq!(
        group.rejection(remove(&[4])),
        MembershipRejection::ChangeInProgress(group.record.change.clone().unwrap().id)
    );
    assert_eq!(group.apply_conf_changes(), 2, "enter and leave a joint configuration");
    assert_eq!(group.voters(), [1, 2, 3]);
    group.execute(promote(&[4, 5]));
    group.apply_conf_changes();
    assert_eq!(group.rejection(promote(&[5])), MembershipRejection::AlreadyVoter(ReplicaId(5)));
    group.execute(remove(&[1, 2]));
    group.apply_conf_changes();
    assert_eq!(group.voters(), [3, 4, 5]);
    assert_eq!(group.rejection(remove(&[1])), MembershipRejection::Removed(ReplicaId(1)));
    assert_eq!(group.rejection(remove(&[9])), MembershipRejection::UnknownReplica(ReplicaId(9)));
    assert_eq!(group.rejection(remove(&[3])), MembershipRejection::EvenVoters(2));
    assert_eq!(group.rejection(remove(&[3, 3])), MembershipRejection::InvalidIds);
    group.execute(remove(&[3, 4]));
    group.apply_conf_changes();
    assert_eq!(group.voters(), [5]);
    assert_eq!(group.rejection(remove(&[5])), MembershipRejection::LastVoter);
    assert_eq!(group.record.tombstones.len(), 4);
    let back = MembershipCommand::Add {
        id: Some(ReplicaId(3)),
        name: "r3".to_owned(),
        address: "r3:1".to_owned(),
        zone: String::new(),
        standby: false,
    };
    assert_eq!(group.rejection(back), MembershipRejection::IdTaken(ReplicaId(3)));
}

#[test]
fn a_replacement_is_joint_within_a_zone_and_sequential_across_zones() {
    for (zone, steps) in [("", vec![3, 2]), ("other", vec![4])] {
        let mut group = TestRecord::new(3);
        group.add(4);
        group.record.members.get_mut(&ReplicaId(4)).unwrap().placement.zone = zone.to_owned();
        let (old, new) = (ReplicaId(1), ReplicaId(4));
        group.execute(MembershipCommand::Replace { old, new, force: false });
        let step = group.record.next_conf_change(&group.conf).unwrap();
        assert_eq!(step.apply_to(&group.conf).voters.len(), steps[0]);
        group.apply_conf_changes();
        assert_eq!(group.voters(), [2, 3, 4]);
        assert!(group.record.tombstones.contains_key(&old));
    }
}

#[test]
fn a_replacement_across_zones_stays_within_the_limit_of_voters() {
    let mut group = TestRecord::new(9);
    group.execute(MembershipCommand::RaiseFormats { formats: Formats { group: 2, state: 1 } });
    group.add(10);
    let (old, new) = (ReplicaId(1), ReplicaId(10));
    let placement = Placement { zone: "other".to_owned(), ..Placement::default() };
    group.execute(MembershipCommand::SetPlacement { id: new, placement });
    group.execute(MembershipCommand::Replace { old, new, force: false });
    let step = group.record.next_conf_change(&group.conf);
    assert_eq!(step, Some(ConfChange::EnterJoint { voters: vec![new], gone: vec![old] }));
}

#[test]
fn pitfall04_a_change_can_be_cancelled_unless_a_joint_configuration_is_active() {
    let mut group = TestRecord::new(3);
    group.add(4);
    let started = group.execute(MembershipCommand::Replace {
        old: ReplicaId(1),
        new: ReplicaId(4),
        force: false,
    });
    let MembershipOutcome::Started { change } = started else { panic!() };
    let stale = group.record.next_conf_change(&group.conf).unwrap();
    assert_eq!(group.execute(cancel(change, true)), MembershipOutcome::Done);
    let ending = group.record.finished_change(change).unwrap();
    assert_eq!(ending.rejection, Some(MembershipRejection::Cancelled));
    let position = group.next_position();
    assert_eq!(
        group.record.apply_conf_change(position, &stale, &group.conf),
        None,
        "the change was cancelled"
    );

    let started = group.execute(MembershipCommand::Replace {
        old: ReplicaId(1),
        new: ReplicaId(4),
        force: false,
    });
    let MembershipOutcome::Started { change } = started else { panic!() };
    let position = group.next_position();
    let step = group.record.next_conf_change(&group.conf).unwrap();
    group.conf = group.record.apply_conf_change(position, &step, &group.conf).unwrap();
    assert_eq!(
        group.rejection(cancel(change, false)),
        MembershipRejection::JointConfiguration(change)
    );
    group.apply_conf_changes();
    assert_eq!(group.rejection(cancel(change, false)), MembershipRejection::NoSuchChange(change));
}

fn cancel(change: u64, only_whole: bool) -> MembershipCommand {
    MembershipCommand::CancelChange {
        change,
        reason: MembershipRejection::Cancelled,
        only_if_not_applied: only_whole,
    }
}

/// If it became an observer again, that one would never connect.
#[test]
fn members_removed_before_a_change_was_cancelled_stay_removed() {
    let mut group = TestRecord::new(3);
    group.add(4);
    group.add(5);
    group.apply_conf_changes();
    let started = group.execute(MembershipCommand::Remove { ids: ids(&[4, 5]), force: false });
    let MembershipOutcome::Started { change } = started else { panic!() };
    let position = group.next_position();
    let step = group.record.next_conf_change(&group.conf).unwrap();
    group.conf = group.record.apply_conf_change(position, &step, &group.conf).unwrap();
    assert_eq!(group.execute(cancel(change, false)), MembershipOutcome::Done);
    assert_eq!(group.record.next_conf_change(&group.conf), None);
    let (gone, left) = (ReplicaId(4), ReplicaId(5));
    assert!(group.record.tombstones.contains_key(&gone) && !group.conf.contains(gone));
    assert!(group.record.members.contains_key(&left) && group.conf.contains(left));
}

#[test]
fn a_partly_applied_change_is_cancelled_only_if_forced() {
    let mut group = TestRecord::new(3);
    group.add(4);
    group.record.members.get_mut(&ReplicaId(4)).unwrap().placement.zone = "other".to_owned();
    let started = group.execute(MembershipCommand::Replace {
        old: ReplicaId(1),
        new: ReplicaId(4),
        force: false,
    });
    let MembershipOutcome::Started { change } = started else { panic!() };
    assert!(!group.record.is_partly_applied(&group.conf));
    let position = group.next_position();
    let step = group.record.next_conf_change(&group.conf).unwrap();
    group.conf = group.record.apply_conf_change(position, &step, &group.conf).unwrap();
    assert!(group.record.is_partly_applied(&group.conf));
    assert_eq!(group.rejection(cancel(change, true)), MembershipRejection::PartlyApplied(change));
    assert_eq!(group.execute(cancel(change, false)), MembershipOutcome::Done);
    group.apply_conf_changes();
    assert_eq!(group.voters(), [1, 2, 3, 4], "no voter was removed");
    group.execute(MembershipCommand::Remove { ids: ids(&[1]), force: false });
    group.apply_conf_changes();
    assert_eq!(group.voters(), [2, 3, 4]);
}

#[test]
fn join_info_can_be_encoded_and_decoded() {
    let mut group = TestRecord::new(3);
    group.add(4);
    let admission = group.record.join_info(GroupId(77), ReplicaId(4)).unwrap();
    assert_eq!((admission.initial_voters.len(), admission.members.len()), (3, 4));
    assert_eq!(JoinInfo::decode(&admission.encode()).unwrap(), admission);
    assert_eq!(group.record.join_info(GroupId(77), ReplicaId(5)), None);
}

#[test]
fn a_joint_configuration_requires_both_majorities() {
    let mut conf = Conf::from_voters(ids(&[1, 2, 3]));
    let fit = |good: &[u64]| {
        let good = ids(good);
        move |id: ReplicaId| good.contains(&id)
    };
    assert!(conf.is_quorum(fit(&[1, 2])));
    conf.outgoing = ids(&[3, 4, 5]).into_iter().collect();
    assert!(!conf.is_quorum(fit(&[1, 2])));
    assert!(conf.is_quorum(fit(&[1, 3, 4])));
}
