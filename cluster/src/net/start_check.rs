//! Asks the questions of a [`StartCheck`] at all known addresses, and waits until it is passed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};

use super::hello::{InfoRequest, InfoResponse, PeerRecordInfo};
use super::peer_connections::PeerConnections;
use super::{Exclusion, Peers, connection};
use crate::copies::{Answer, PeerRecord, Phase, ProcessId, StartCheck, StartDecision};
use crate::folder::{DataFolder, FolderError};
use crate::group::ExclusionHandler;
use crate::types::ReplicaId;

/// A dead host delays a start by this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The same once a running peer has answered, which knows what a silent one would say.
const FURTHER_ANSWERS_TIMEOUT: Duration = Duration::from_secs(1);
const WAITING_PAUSE: Duration = Duration::from_millis(250);
/// A process that stays out keeps asking, so that the group can report it.
const EXCLUDED_PAUSE: Duration = Duration::from_secs(2);
/// Shorter than an election takes.
const REPETITION_PAUSE: Duration = Duration::from_millis(500);
/// For how long a replica without peers repeats a check that nobody has answered. The network of a
/// new pod or machine may be late.
const LATE_NETWORK_MAX: Duration = Duration::from_mins(1);
/// Limits the questions that follow from the addresses in answers.
const ADDRESSES_MAX: usize = 256;

/// Where to ask, and the name in the certificate there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProbeTarget {
    pub(super) name: String,
    pub(super) address: String,
}

/// The answers of one round, each with its target.
#[derive(Default)]
struct Round {
    answers: Vec<Answer>,
    targets: Vec<ProbeTarget>,
    /// For each answer, where it expects a successor of this replica.
    successor_addresses: Vec<Vec<String>>,
    asked: usize,
}

impl Round {
    /// Marks the answers that expect a successor where this process has answered itself. A replica
    /// that was replaced by another machine is not outdated, but removed.
    fn find_successor(&mut self, own: ProcessId) {
        let answered = self.answers.iter().zip(&self.targets);
        let own_addresses: BTreeSet<String> = answered
            .filter(|(answer, _)| answer.process == own)
            .map(|(_, target)| target.address.clone())
            .collect();
        for (answer, addresses) in self.answers.iter_mut().zip(&self.successor_addresses) {
            answer.has_successor_here = addresses.iter().any(|it| own_addresses.contains(it));
        }
    }

    /// Whether some address was silent, and no other process has answered.
    fn is_inconclusive(&self, own: ProcessId) -> bool {
        self.answers.len() < self.asked && self.answers.iter().all(|answer| answer.process == own)
    }
}

impl Peers {
    /// Returns when this process may take part in the group, which is never for a copy. Meanwhile,
    /// `on_excluded` learns why it stays out.
    pub(crate) async fn pass_start_check(
        &self,
        folder: &DataFolder,
        on_excluded: &ExclusionHandler,
    ) -> Result<(), FolderError> {
        let connections = &self.shared.connections;
        let local = &connections.local;
        let mut check = StartCheck::new(local.me, local.process, local.events.log_extent().end);
        let mut last_reason = String::new();

        loop {
            // An operator may delete the mark at any time.
            if let Some(original) = folder.original()? {
                connections.set_phase(Phase::Copy);
                let reason = copy_reason(folder, &original);
                report(Exclusion::Copy, reason, &mut last_reason, on_excluded);
                connections.probe_peers().await;
                sleep(EXCLUDED_PAUSE).await;
                continue;
            }

            let round = connections.probe_peers().await;
            match check.judge(&round.answers) {
                StartDecision::Start => {
                    if round.is_inconclusive(local.process) {
                        let repetition = Arc::clone(connections).repeat_start_check();
                        let stop = self.shared.stop.clone();
                        connections.spawn("start-check", async move {
                            stop.run_until_cancelled(repetition).await;
                        });
                    }
                    let peer_records = round.answers.into_iter().flat_map(|it| it.peer_records);
                    for peer_record in peer_records.filter(|it| it.replica != local.me) {
                        self.shared.inbound.adopt(peer_record);
                    }
                    return Ok(());
                }
                StartDecision::Wait => {
                    connections.set_phase(Phase::Starting);
                    sleep(WAITING_PAUSE).await;
                }
                StartDecision::OldData { rejecting_peer } => {
                    connections.set_phase(Phase::OldData);
                    let reason = old_data_reason(&connections.name_of(rejecting_peer));
                    report(Exclusion::OldData, reason, &mut last_reason, on_excluded);
                    sleep(EXCLUDED_PAUSE).await;
                }
                StartDecision::Copy { answer } => {
                    // Without the mark, a copy would take over while its original restarts.
                    let target = round.targets.get(answer);
                    folder.mark_as_copy(target.map_or("", |target| &target.address))?;
                }
            }
        }
    }
}

impl PeerConnections {
    /// Copies whose network is late would otherwise form a group of their own.
    async fn repeat_start_check(self: Arc<Self>) {
        let local = &self.local;
        let started = Instant::now();
        while !self.is_alone() || started.elapsed() < LATE_NETWORK_MAX {
            sleep(REPETITION_PAUSE).await;
            let round = self.probe_peers().await;
            if round.is_inconclusive(local.process) {
                continue;
            }

            let log_end = local.events.log_extent().end;
            match StartCheck::new(local.me, local.process, log_end).judge(&round.answers) {
                StartDecision::Start | StartDecision::Wait => (),
                StartDecision::OldData { rejecting_peer } => {
                    local.events.excluded(&self.name_of(rejecting_peer));
                }
                StartDecision::Copy { .. } => local.events.excluded("the original"),
            }
            return;
        }
    }

    async fn probe_peers(&self) -> Round {
        let name = &self.local.name;
        let known = self.probe_targets();
        let mut asked: BTreeSet<ProbeTarget> = known.clone();
        let mut questions: FuturesUnordered<_> =
            known.iter().cloned().map(|target| self.ask(target)).collect();

        let started = Instant::now();
        let mut deadline = started + ANSWER_TIMEOUT;
        let mut round = Round::default();
        while let Ok(Some((target, response))) = timeout_at(deadline, questions.next()).await {
            let Some(response) = response else { continue };

            // The original may have moved since the copy was made.
            for address in response.requester_addresses.iter().chain(&response.successor_addresses)
            {
                let further = ProbeTarget { name: name.clone(), address: address.clone() };
                if asked.len() < ADDRESSES_MAX && asked.insert(further.clone()) {
                    questions.push(self.ask(further));
                }
            }

            let is_at_own_address = target.name == *name && known.contains(&target);
            let Some(answer) = Self::answer_in(&response, is_at_own_address) else { continue };
            if answer.phase == Phase::Running {
                deadline = deadline.min(Instant::now() + FURTHER_ANSWERS_TIMEOUT);
            }
            round.answers.push(answer);
            round.targets.push(target);
            round.successor_addresses.push(response.successor_addresses);
        }
        round.find_successor(self.local.process);
        round.asked = asked.len();
        round
    }

    /// No response counts unless it comes from the same group.
    async fn ask(&self, target: ProbeTarget) -> (ProbeTarget, Option<InfoResponse>) {
        let local = &self.local;
        let request = InfoRequest {
            requester: local.name.clone(),
            report: false,
            member: Some(local.me.0),
            process: Some(self.process_info()),
            dialled: String::new(),
            relay_to: None,
        };
        let response = connection::request_info(
            &target.address,
            &local.resolver,
            &target.name,
            local.tls.as_ref(),
            &request,
            ANSWER_TIMEOUT,
        );
        let response = response.await.ok();
        (target, response.filter(|response| response.group == local.group.0.to_be_bytes()))
    }

    fn answer_in(response: &InfoResponse, is_at_own_address: bool) -> Option<Answer> {
        let peer_records = response.peer_records.iter().copied().map(PeerRecord::from).collect();
        let process = response.process.as_ref()?;
        Some(Answer {
            replica: ReplicaId(process.replica),
            process: ProcessId(process.id),
            phase: process.phase(),
            is_at_own_address,
            peer_records,
            has_successor_here: false,
        })
    }
}

fn report(exclusion: Exclusion, reason: String, last: &mut String, on_excluded: &ExclusionHandler) {
    if reason != *last {
        tracing::error!("staying out of service: {reason}");
        on_excluded(exclusion, &reason);
        *last = reason;
    }
}

fn copy_reason(folder: &DataFolder, original: &str) -> String {
    format!(
        "the data directory is a copy, and the original replica responded at {original}: stop \
         this process; only if the original is permanently lost, delete {} to serve with this \
         older data",
        folder.copy_mark_path().display()
    )
}

fn old_data_reason(rejecting_peer: &str) -> String {
    format!(
        "the data directory is outdated (restored from an older snapshot?), and is missing log \
         entries that {rejecting_peer} knows it had stored: if it is a copy, stop this process; with \
         --auto-join, the replica is replaced while the group has a quorum; otherwise follow the \
         runbook \"Restored volumes\""
    )
}

impl From<PeerRecordInfo> for PeerRecord {
    fn from(info: PeerRecordInfo) -> PeerRecord {
        let PeerRecordInfo { replica, process, incarnation, is_present, stored } = info;
        let replica = ReplicaId(replica);
        PeerRecord { replica, process: ProcessId(process), incarnation, is_present, stored }
    }
}

impl From<PeerRecord> for PeerRecordInfo {
    fn from(peer_record: PeerRecord) -> PeerRecordInfo {
        let PeerRecord { replica, process, incarnation, is_present, stored } = peer_record;
        PeerRecordInfo { replica: replica.0, process: process.0, incarnation, is_present, stored }
    }
}
