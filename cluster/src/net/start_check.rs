//! Asks the questions of a [`StartCheck`] at all known addresses, and waits until it is passed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};

use super::hello::{InfoRequest, InfoResponse, TestimonyInfo};
use super::peer_connections::PeerConnections;
use super::{Exclusion, Peers, connection};
use crate::copies::{Answer, Phase, ProcessId, StartCheck, Testimony, Verdict};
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
pub(super) struct Place {
    pub(super) name: String,
    pub(super) address: String,
}

/// The answers of one round, each with its place.
#[derive(Default)]
struct Round {
    answers: Vec<Answer>,
    places: Vec<Place>,
    asked: usize,
}

impl Round {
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
                connections.ask_everybody().await;
                sleep(EXCLUDED_PAUSE).await;
                continue;
            }

            let round = connections.ask_everybody().await;
            match check.judge(&round.answers) {
                Verdict::Start => {
                    if round.is_inconclusive(local.process) {
                        let repetition = Arc::clone(connections).repeat_start_check();
                        let stop = self.shared.stop.clone();
                        connections.spawn("start-check", async move {
                            stop.run_until_cancelled(repetition).await;
                        });
                    }
                    let testimonies = round.answers.into_iter().flat_map(|it| it.testimonies);
                    for testimony in testimonies.filter(|it| it.replica != local.me) {
                        self.shared.inbound.adopt(testimony);
                    }
                    return Ok(());
                }
                Verdict::Wait => {
                    connections.set_phase(Phase::Starting);
                    sleep(WAITING_PAUSE).await;
                }
                Verdict::OldData { witness } => {
                    connections.set_phase(Phase::OldData);
                    let reason = old_data_reason(&connections.name_of(witness));
                    report(Exclusion::OldData, reason, &mut last_reason, on_excluded);
                    sleep(EXCLUDED_PAUSE).await;
                }
                Verdict::Copy { answer } => {
                    // Without the mark, a copy would take over while its original restarts.
                    let place = round.places.get(answer);
                    folder.mark_as_copy(place.map_or("", |place| &place.address))?;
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
            let round = self.ask_everybody().await;
            if round.is_inconclusive(local.process) {
                continue;
            }

            let log_end = local.events.log_extent().end;
            match StartCheck::new(local.me, local.process, log_end).judge(&round.answers) {
                Verdict::Start | Verdict::Wait => (),
                Verdict::OldData { witness } => local.events.excluded(&self.name_of(witness)),
                Verdict::Copy { .. } => local.events.excluded("the original"),
            }
            return;
        }
    }

    async fn ask_everybody(&self) -> Round {
        let name = &self.local.name;
        let known = self.all_places();
        let mut asked: BTreeSet<Place> = known.clone();
        let mut questions: FuturesUnordered<_> =
            known.iter().cloned().map(|place| self.ask(place)).collect();

        let started = Instant::now();
        let mut deadline = started + ANSWER_TIMEOUT;
        let mut round = Round::default();
        while let Ok(Some((place, response))) = timeout_at(deadline, questions.next()).await {
            let Some(response) = response else { continue };

            // The original may have moved since the copy was made.
            for address in &response.requester_addresses {
                let further = Place { name: name.clone(), address: address.clone() };
                if asked.len() < ADDRESSES_MAX && asked.insert(further.clone()) {
                    questions.push(self.ask(further));
                }
            }

            let is_at_own_address = place.name == *name && known.contains(&place);
            let Some(answer) = self.answer_in(&response, is_at_own_address) else { continue };
            if answer.phase == Phase::Running {
                deadline = deadline.min(Instant::now() + FURTHER_ANSWERS_TIMEOUT);
            }
            round.answers.push(answer);
            round.places.push(place);
        }
        round.asked = asked.len();
        round
    }

    /// No response counts unless it comes from the same group.
    async fn ask(&self, place: Place) -> (Place, Option<InfoResponse>) {
        let local = &self.local;
        let request = InfoRequest {
            requester: local.name.clone(),
            report: false,
            member: Some(local.me.0),
            process: Some(self.process_info()),
        };
        let response = connection::request_info(
            &place.address,
            &local.resolver,
            &place.name,
            local.tls.as_ref(),
            &request,
            ANSWER_TIMEOUT,
        );
        let response = response.await.ok();
        (place, response.filter(|response| response.group == local.group.0.to_be_bytes()))
    }

    fn answer_in(&self, response: &InfoResponse, is_at_own_address: bool) -> Option<Answer> {
        let local = &self.local;
        let testimonies = response.testimonies.iter().copied().map(Testimony::from).collect();
        if let Some(process) = &response.process {
            return Some(Answer {
                replica: ReplicaId(process.replica),
                process: ProcessId(process.id),
                phase: process.phase(),
                is_at_own_address,
                testimonies,
            });
        }

        // An earlier release tells only its name. If a successor has that name, it does not count
        // this replica as a member.
        let is_original = response.name == local.name && response.is_member == Some(true);
        is_original.then_some(Answer {
            replica: local.me,
            process: ProcessId::UNKNOWN,
            phase: Phase::Running,
            is_at_own_address,
            testimonies,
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

fn old_data_reason(witness: &str) -> String {
    format!(
        "the data directory is outdated (restored from an older snapshot?), and is missing log \
         entries that {witness} knows it had stored: if it is a copy, stop this process; with \
         --auto-join, the replica is replaced while the group has a quorum; otherwise follow the \
         runbook \"Restored volumes\""
    )
}

impl From<TestimonyInfo> for Testimony {
    fn from(info: TestimonyInfo) -> Testimony {
        let TestimonyInfo { replica, process, incarnation, is_present, stored } = info;
        let replica = ReplicaId(replica);
        Testimony { replica, process: ProcessId(process), incarnation, is_present, stored }
    }
}

impl From<Testimony> for TestimonyInfo {
    fn from(testimony: Testimony) -> TestimonyInfo {
        let Testimony { replica, process, incarnation, is_present, stored } = testimony;
        TestimonyInfo { replica: replica.0, process: process.0, incarnation, is_present, stored }
    }
}
