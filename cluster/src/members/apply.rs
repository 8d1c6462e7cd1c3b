//! Applies commands to the group record. Each command is checked completely before it changes
//! anything; all replicas get the same result.

use muster_hooks::mutant;

use super::{
    Conf, ConfChange, FinishedChange, GroupRecord, JoinDigest, JoinToken, LeaderPreference,
    MAX_MEMBERS, MAX_STORED_RESULTS, MAX_TEXT, MAX_TOKENS, MAX_TOMBSTONES, MAX_VOTERS,
    MemberRecord, MemberRole, MembershipChange, MembershipChangeKind, MembershipCommand,
    MembershipOutcome, MembershipRejection, MembershipRequest, Placement, Tombstone, generate_id,
    regions,
};
use crate::types::{GroupMember, ReplicaId, RequestId, Timestamp, is_valid_replica_name};

#[derive(Clone, Copy, Debug)]
pub(crate) struct LogPosition {
    pub(crate) index: u64,
    pub(crate) time: Timestamp,
}

type CommandResult = Result<MembershipOutcome, MembershipRejection>;

impl GroupRecord {
    /// Applies a command. `request_id` is `None` for the leader's own commands; `conf` is the
    /// configuration at this entry.
    pub(crate) fn apply(
        &mut self,
        position: LogPosition,
        request_id: Option<RequestId>,
        request: MembershipRequest,
        conf: &Conf,
    ) -> MembershipOutcome {
        if let Some(result) = request_id.and_then(|request_id| self.outcome(request_id)) {
            return result.clone();
        }

        self.initialize(&request.initial_voters);
        let result = if self.initial_voters.is_empty() {
            Err(MembershipRejection::NotInitialized)
        } else {
            self.execute(position, request.command, conf)
        };
        let outcome = result.unwrap_or_else(MembershipOutcome::Rejected);

        self.revision = position.index;
        if let Some(request_id) = request_id {
            self.outcomes.push_back((request_id, outcome.clone()));
            if self.outcomes.len() > MAX_STORED_RESULTS {
                self.outcomes.pop_front();
            }
        }
        outcome
    }

    /// Applies a Raft configuration change. Returns `None` and ignores it if it is not the next
    /// one.
    pub(crate) fn apply_conf_change(
        &mut self,
        position: LogPosition,
        step: &ConfChange,
        conf: &Conf,
    ) -> Option<Conf> {
        if self.next_conf_change(conf).as_ref() != Some(step) {
            return None;
        }
        let after = step.apply_to(conf);
        for (id, member) in &mut self.members {
            let votes = after.votes(*id);
            member.role = if votes { MemberRole::Voter } else { MemberRole::Observer };
        }
        self.revision = position.index;
        self.finish_if_completed(position, &after);
        Some(after)
    }

    /// The first command replicates the initial voters, which were only in the settings before.
    fn initialize(&mut self, initial_voters: &[GroupMember]) {
        if self.revision == 0 && !initial_voters.is_empty() {
            *self = Self::from_settings(initial_voters.to_vec(), initial_voters);
        }
    }

    fn execute(
        &mut self,
        position: LogPosition,
        command: MembershipCommand,
        conf: &Conf,
    ) -> CommandResult {
        match command {
            MembershipCommand::CreateToken { digest, ttl_us } => {
                self.create_token(position, digest, ttl_us)
            }
            MembershipCommand::Join { digest, name, address, zone } => {
                self.join(position, digest, name, address, zone)
            }
            MembershipCommand::Add { id, name, address, zone, standby } => self.add(
                position,
                id,
                GroupMember { id: ReplicaId(0), name, address },
                zone,
                standby,
            ),
            MembershipCommand::Promote { ids, force } => self.promote(position, ids, force, conf),
            MembershipCommand::Remove { ids, force } => self.remove(position, ids, force, conf),
            MembershipCommand::Replace { old, new, force } => {
                self.replace(position, old, new, force, conf)
            }
            MembershipCommand::CancelChange { change, reason, only_if_not_applied } => {
                self.cancel_change(position, change, reason, only_if_not_applied, conf)
            }
            MembershipCommand::SetTargetVoters { voters } => {
                self.target_voters = voters;
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::SetDeadAfter { dead_after_us } => {
                self.dead_after_us = dead_after_us;
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::SetAddress { id, address } => self.set_address(id, address),
            MembershipCommand::AcceptClock { until } => {
                self.accepted_clock_until = until;
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::RaiseFormats { formats } => {
                self.formats = self.formats.newest(formats);
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::ReplaceDeadVoter { dead, with } => {
                let outcome = self.replace(position, dead, with, false, conf)?;
                self.last_cleanup = position.time;
                Ok(outcome)
            }
            MembershipCommand::SetPlacement { id, placement } => self.set_placement(id, placement),
            MembershipCommand::SetLeaderPreference(preference) => {
                self.set_leader_preference(preference)
            }
            MembershipCommand::MoveLeader => {
                self.last_leader_move = position.time;
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::SetRoundTrip { round_trip_us } => {
                self.round_trip_us = round_trip_us;
                Ok(MembershipOutcome::Done)
            }
            MembershipCommand::SetTimeouts(timeouts) => {
                timeouts.map_or(Ok(()), regions::Timeouts::check)?;
                self.fixed_timeouts = timeouts;
                Ok(MembershipOutcome::Done)
            }
        }
    }

    fn create_token(
        &mut self,
        position: LogPosition,
        digest: JoinDigest,
        ttl_us: u64,
    ) -> CommandResult {
        self.tokens.retain(|_, token| token.expires >= position.time);
        if self.tokens.len() >= MAX_TOKENS {
            return Err(too_many("join tokens", MAX_TOKENS));
        }
        let expires = Timestamp(position.time.0.saturating_add(ttl_us));
        self.tokens.entry(digest).or_insert(JoinToken { expires, used_by: None });
        Ok(MembershipOutcome::TokenCreated { expires })
    }

    fn join(
        &mut self,
        position: LogPosition,
        digest: JoinDigest,
        name: String,
        address: String,
        zone: String,
    ) -> CommandResult {
        let token = *self.tokens.get(&digest).ok_or(MembershipRejection::TokenUnknown)?;
        if let Some(replica) = token.used_by {
            // The same replica may repeat its request if it got no response.
            let is_retry = self.members.get(&replica).is_some_and(|record| {
                record.member.name == name && record.member.address == address
            });
            return if is_retry {
                Ok(MembershipOutcome::Added { replica })
            } else {
                Err(MembershipRejection::TokenUsed)
            };
        }
        if token.expires < position.time {
            return Err(MembershipRejection::TokenExpired);
        }

        let member = GroupMember { id: ReplicaId(0), name, address };
        let outcome = self.add(position, None, member, zone, false)?;
        if let MembershipOutcome::Added { replica } = &outcome
            && let Some(token) = self.tokens.get_mut(&digest)
        {
            token.used_by = Some(*replica);
        }
        Ok(outcome)
    }

    fn add(
        &mut self,
        position: LogPosition,
        id: Option<ReplicaId>,
        member: GroupMember,
        zone: String,
        standby: bool,
    ) -> CommandResult {
        let GroupMember { name, address, .. } = member;
        if !is_valid_replica_name(&name) {
            return Err(MembershipRejection::InvalidText(name));
        }
        check_address(&address)?;
        regions::check_text(&zone)?;

        let mut namesakes = self.members.values().filter(|record| record.member.name == name);
        let replaces = namesakes.next().map(|record| record.member.id);
        if namesakes.next().is_some() {
            return Err(MembershipRejection::NameTaken(name));
        }
        let mut others = self.members.values().filter(|record| Some(record.member.id) != replaces);
        if others.any(|record| record.member.address == address) {
            return Err(MembershipRejection::AddressTaken(address));
        }

        if self.members.len() >= MAX_MEMBERS {
            return Err(too_many("members", MAX_MEMBERS));
        }
        if self.tombstones.len() + self.members.len() >= MAX_TOMBSTONES {
            return Err(too_many("removed replicas", MAX_TOMBSTONES));
        }
        let replica = id.unwrap_or_else(|| generate_id(self, &name, position.index));
        if self.members.contains_key(&replica) || self.tombstones.contains_key(&replica) {
            return Err(MembershipRejection::IdTaken(replica));
        }

        let record = MemberRecord {
            member: GroupMember { id: replica, name, address },
            placement: Placement { zone, ..Placement::default() },
            role: MemberRole::Observer,
            is_standby: standby,
            replaces,
            added_index: position.index,
        };
        self.members.insert(replica, record);
        Ok(MembershipOutcome::Added { replica })
    }

    fn promote(
        &mut self,
        position: LogPosition,
        ids: Vec<ReplicaId>,
        force: bool,
        conf: &Conf,
    ) -> CommandResult {
        self.check_ids(&ids)?;
        if let Some(id) = ids.iter().find(|id| conf.voters.contains(id)) {
            return Err(MembershipRejection::AlreadyVoter(*id));
        }
        ids.iter().try_for_each(|id| self.check_may_vote(*id))?;
        let voters = conf.voters.len() + ids.len();
        if voters > MAX_VOTERS {
            return Err(too_many("voters", MAX_VOTERS));
        }
        check_odd(voters, force)?;
        if !force {
            ids.iter().try_for_each(|id| self.check_replaced_voter(*id, None, conf))?;
        }
        self.start_change(position, MembershipChangeKind::Promote(ids), force, conf)
    }

    fn remove(
        &mut self,
        position: LogPosition,
        ids: Vec<ReplicaId>,
        force: bool,
        conf: &Conf,
    ) -> CommandResult {
        self.check_ids(&ids)?;
        let removed_voters = ids.iter().filter(|id| conf.voters.contains(id)).count();
        let remaining_voters = conf.voters.len().saturating_sub(removed_voters);
        if removed_voters > 0 {
            if remaining_voters == 0 {
                return Err(MembershipRejection::LastVoter);
            }
            check_odd(remaining_voters, force)?;
        }
        self.start_change(position, MembershipChangeKind::Remove(ids), force, conf)
    }

    fn replace(
        &mut self,
        position: LogPosition,
        old: ReplicaId,
        new: ReplicaId,
        force: bool,
        conf: &Conf,
    ) -> CommandResult {
        self.check_ids(&[old, new])?;
        if !conf.voters.contains(&old) {
            return Err(MembershipRejection::NotVoter(old));
        }
        if conf.voters.contains(&new) {
            return Err(MembershipRejection::AlreadyVoter(new));
        }
        self.check_may_vote(new)?;
        if !force {
            self.check_replaced_voter(new, Some(old), conf)?;
        }
        self.start_change(position, MembershipChangeKind::Replace { old, new }, force, conf)
    }

    fn cancel_change(
        &mut self,
        position: LogPosition,
        change: u64,
        reason: MembershipRejection,
        only_if_not_applied: bool,
        conf: &Conf,
    ) -> CommandResult {
        if self.change.as_ref().is_none_or(|current| current.id != change) {
            return Err(MembershipRejection::NoSuchChange(change));
        }
        if conf.is_joint() {
            return Err(MembershipRejection::JointConfiguration(change));
        }
        if only_if_not_applied && self.is_partly_applied(conf) {
            return Err(MembershipRejection::PartlyApplied(change));
        }

        if let Some(MembershipChange { kind: MembershipChangeKind::Remove(ids), .. }) =
            self.change.take()
        {
            // Members that are already removed from the configuration stay removed.
            let removed = ids.into_iter().filter(|id| !conf.contains(*id));
            removed.for_each(|id| self.remove_member(position, id));
        }
        self.store_finished(FinishedChange { id: change, rejection: Some(reason) });
        Ok(MembershipOutcome::Done)
    }

    fn set_address(&mut self, id: ReplicaId, address: String) -> CommandResult {
        check_address(&address)?;
        let mut others = self.members.values().filter(|record| record.member.id != id);
        if others.any(|record| record.member.address == address) {
            return Err(MembershipRejection::AddressTaken(address));
        }
        let member = self.members.get_mut(&id).ok_or(MembershipRejection::UnknownReplica(id))?;
        member.member.address = address;
        Ok(MembershipOutcome::Done)
    }

    fn set_placement(&mut self, id: ReplicaId, placement: Placement) -> CommandResult {
        placement.check()?;
        let unknown = MembershipRejection::UnknownReplica(id);
        self.members.get_mut(&id).ok_or(unknown)?.placement = placement;
        Ok(MembershipOutcome::Done)
    }

    fn set_leader_preference(&mut self, preference: LeaderPreference) -> CommandResult {
        preference.check()?;
        // The interval limits automatic transfers, not those that an operator asks for.
        if preference.regions != self.leader_preference.regions {
            self.last_leader_move = Timestamp(0);
        }
        self.leader_preference = preference;
        Ok(MembershipOutcome::Done)
    }

    fn start_change(
        &mut self,
        position: LogPosition,
        kind: MembershipChangeKind,
        force: bool,
        conf: &Conf,
    ) -> CommandResult {
        if let Some(change) = &self.change {
            return Err(MembershipRejection::ChangeInProgress(change.id));
        }
        let LogPosition { index: id, time: started } = position;
        self.change = Some(MembershipChange { id, kind, force, started });
        self.finish_if_completed(position, conf);
        Ok(MembershipOutcome::Started { change: id })
    }

    fn finish_if_completed(&mut self, position: LogPosition, conf: &Conf) {
        let Some(change) = &self.change else { return };
        if conf.is_joint() || self.conf_change_for(&change.kind, conf).is_some() {
            return;
        }
        let Some(MembershipChange { id, kind, .. }) = self.change.take() else { return };
        match kind {
            MembershipChangeKind::Promote(_) => {}
            MembershipChangeKind::Remove(ids) => {
                for id in ids {
                    self.remove_member(position, id);
                }
            }
            MembershipChangeKind::Replace { old, .. } => self.remove_member(position, old),
        }
        self.store_finished(FinishedChange { id, rejection: None });
    }

    fn remove_member(&mut self, position: LogPosition, id: ReplicaId) {
        let Some(removed) = self.members.remove(&id) else { return };
        for member in self.members.values_mut() {
            member.replaces = member.replaces.filter(|old| *old != id);
        }
        let LogPosition { index, time } = position;
        if !mutant!(TombstoneForgotten) {
            self.tombstones.insert(id, Tombstone { name: removed.member.name, index, time });
        }
    }

    fn store_finished(&mut self, finished: FinishedChange) {
        self.finished_changes.push_back(finished);
        if self.finished_changes.len() > MAX_STORED_RESULTS {
            self.finished_changes.pop_front();
        }
    }

    /// A new member with the name of a voter may only replace that voter. Otherwise that voter,
    /// which is probably down for good, would remain a voter.
    fn check_replaced_voter(
        &self,
        new: ReplicaId,
        replaced: Option<ReplicaId>,
        conf: &Conf,
    ) -> Result<(), MembershipRejection> {
        let namesake = self.members.get(&new).and_then(|record| record.replaces);
        match namesake.filter(|old| Some(*old) != replaced && conf.voters.contains(old)) {
            Some(old) => Err(MembershipRejection::ReplacesVoter { new, old }),
            None => Ok(()),
        }
    }

    pub(crate) fn check_may_vote(&self, id: ReplicaId) -> Result<(), MembershipRejection> {
        let is_observer = self.members.get(&id).is_some_and(|it| it.placement.is_observer_only);
        if is_observer { Err(MembershipRejection::ObserverOnly(id)) } else { Ok(()) }
    }

    fn check_ids(&self, ids: &[ReplicaId]) -> Result<(), MembershipRejection> {
        if !matches!(ids, [_] | [_, _]) || ids.first() == ids.get(1) {
            return Err(MembershipRejection::InvalidIds);
        }
        match ids.iter().find(|id| !self.members.contains_key(id)) {
            Some(id) if self.tombstones.contains_key(id) => Err(MembershipRejection::Removed(*id)),
            Some(id) => Err(MembershipRejection::UnknownReplica(*id)),
            None => Ok(()),
        }
    }
}

fn check_odd(voters: usize, force: bool) -> Result<(), MembershipRejection> {
    if voters.is_multiple_of(2) && !force {
        Err(MembershipRejection::EvenVoters(voters as u64))
    } else {
        Ok(())
    }
}

fn check_address(address: &str) -> Result<(), MembershipRejection> {
    let is_valid = address.len() <= MAX_TEXT
        && !address.chars().any(|letter| letter.is_control() || letter.is_whitespace())
        && address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
        });
    if is_valid { Ok(()) } else { Err(MembershipRejection::InvalidText(address.to_owned())) }
}

fn too_many(what: &str, limit: usize) -> MembershipRejection {
    MembershipRejection::TooMany { what: what.to_owned(), limit: limit as u64 }
}
