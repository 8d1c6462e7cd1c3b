//! Puts waiting notices into messages. Many notices share a message, and a notice that does not fit
//! waits for the next message.
//!
//! A [`Notice`] is an event or an update of an incident. A [`Chain`] has the waiting notices about
//! one *subject*, such as a cluster.
//!
//! A [`Delivery`] *covers* the notices that wait no longer once it has succeeded. Its messages may
//! show fewer notices, because the last update of an incident stands for the earlier ones. A
//! *repetition*, such as a reminder, covers nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::IncidentChange;
use muster_state::LogTime;
use muster_state::incidents::Incident;

use super::backlog::Chain;
use super::message::{Message, NOTICES_MAX, Notice, SUBJECTS_BYTES_MAX, subject_bytes};

/// The most incidents in one request to Alertmanager.
const ALERTS_MAX: usize = 500;

/// A notice with the subject of its chain. Failures are counted by this subject.
#[derive(Clone, Debug)]
pub(super) struct ChainNotice {
    pub(super) subject: String,
    pub(super) notice: Notice,
}

impl ChainNotice {
    fn new(chain: &Chain, notice: Notice) -> ChainNotice {
        ChainNotice { subject: chain.subject.clone(), notice }
    }
}

/// How a webhook gets the events of several clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventPacking {
    /// Each event is a message of its own.
    Single,
    /// Events of clusters share a message if they have the same type and severity.
    Combined,
}

/// Notices that have the same key and fit into one message.
pub(super) struct NoticeGroup<K> {
    pub(super) key: K,
    pub(super) covers: Vec<ChainNotice>,
}

impl<K> NoticeGroup<K> {
    pub(super) fn notices(&self) -> Vec<Notice> {
        self.covers.iter().map(|cover| cover.notice.clone()).collect()
    }
}

/// Messages that are sent in order. The delivery succeeds if the receiver accepts every message.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub messages: Vec<Message>,
    /// The notices that this delivery covers. The notices of one subject are adjacent.
    pub(super) covers: Vec<ChainNotice>,
    /// Earlier notices that the receiver has rejected. They are skipped if this delivery succeeds.
    pub(super) overtakes: Vec<ChainNotice>,
}

impl Delivery {
    pub(super) fn repetition(messages: Vec<Message>) -> Delivery {
        Delivery::new(messages, Vec::new())
    }

    pub(super) fn new(messages: Vec<Message>, covers: Vec<ChainNotice>) -> Delivery {
        Delivery { messages, covers, overtakes: Vec::new() }
    }

    pub(super) fn is_repetition(&self) -> bool {
        self.covers.is_empty()
    }

    pub(super) fn subjects(&self) -> Vec<&str> {
        let mut subjects: Vec<&str> =
            self.covers.iter().map(|cover| cover.subject.as_str()).collect();
        subjects.dedup();
        subjects
    }
}

/// Packs the first notice of each chain for a webhook.
pub(super) fn events(chains: &[Chain], packing: EventPacking) -> Vec<Delivery> {
    let groups = group_first_notices(chains, |notice| {
        let event = notice.event();
        let is_combined = packing == EventPacking::Combined && event.cluster().is_some();
        // Sequence numbers are unique, so an event with its number in the key stays alone.
        let sequence = if is_combined { 0 } else { event.sequence };
        (event.type_name(), event.severity, sequence)
    });

    groups
        .into_iter()
        .map(|group| Delivery::new(vec![Message::Events(group.notices())], group.covers))
        .collect()
}

/// Plans the attempts for a chain whose first notice the receiver keeps rejecting.
///
/// The first attempt is for the whole chain. Each further attempt *overtakes* one more notice from
/// the start, which means that it leaves the notice out. Sending stops at the first success.
pub(super) fn overtaking(chain: &Chain, pack: impl Fn(Chain) -> Vec<Delivery>) -> Vec<Delivery> {
    let mut remainder = chain.clone();
    let mut overtakes: Vec<ChainNotice> = Vec::new();
    let mut deliveries = Vec::new();

    while !remainder.notices.is_empty() {
        for attempt in pack(remainder.clone()) {
            // An attempt without a request cannot show that the receiver accepts a later notice.
            if !attempt.messages.is_empty() || overtakes.is_empty() {
                deliveries.push(Delivery { overtakes: overtakes.clone(), ..attempt });
            }
        }
        overtakes.push(ChainNotice::new(chain, remainder.notices.remove(0)));
    }
    deliveries
}

/// Groups the first notice of each chain by a key. When a group is full, its key starts another.
pub(super) fn group_first_notices<K: Ord + Clone>(
    chains: &[Chain],
    key_of: impl Fn(&Notice) -> K,
) -> Vec<NoticeGroup<K>> {
    let mut groups: Vec<NoticeGroup<K>> = Vec::new();
    // For each key, this map has the position and the size of the newest group.
    let mut newest_groups = BTreeMap::<K, (usize, Size)>::new();

    for chain in chains {
        let Some(notice) = chain.notices.first() else { continue };
        let key = key_of(notice);
        let cover = ChainNotice::new(chain, notice.clone());

        if let Some((position, size)) = newest_groups.get_mut(&key) {
            let has_fitted = size.try_add(&chain.subject, 1);
            if has_fitted && let Some(group) = groups.get_mut(*position) {
                group.covers.push(cover);
                continue;
            }
        }

        let size = Size { notices: 1, bytes: subject_bytes(&chain.subject) };
        newest_groups.insert(key.clone(), (groups.len(), size));
        groups.push(NoticeGroup { key, covers: vec![cover] });
    }
    groups
}

/// Packs as many of the first chains as fit into one message for people.
pub(super) fn digest(chains: &[Chain]) -> Option<Delivery> {
    let mut size = Size::default();
    let fitting =
        chains.iter().take_while(|chain| size.try_add(&chain.subject, chain.notices.len()));
    let covers = all_notices(fitting);

    let shown_max = if mutant!(DigestTruncated) { 3 } else { usize::MAX };
    let notices = last_updates(&covers).take(shown_max).collect();
    (!covers.is_empty()).then(|| Delivery::new(vec![Message::Digest(notices)], covers))
}

/// Packs as many of the first incidents as fit into one reminder, which counts the others.
pub(super) fn reminder(incidents: &[&Arc<Incident>], now: LogTime) -> Delivery {
    let mut size = Size::default();
    let fitting = incidents.iter().take_while(|it| size.try_add(&it.subject, 1));
    let notices: Vec<Notice> = fitting.map(|it| Notice::problem_of(it)).collect();
    let omitted = incidents.len() - notices.len();
    Delivery::repetition(vec![Message::Reminder { notices, omitted, now }])
}

/// Packs as many of the first chains as fit into one request to Alertmanager.
pub(super) fn alerts(chains: &[Chain]) -> Option<Delivery> {
    let mut count = 0;
    let fitting = chains.iter().take_while(|chain| {
        count += chain.notices.len();
        count <= ALERTS_MAX
    });
    let covers = all_notices(fitting);
    if covers.is_empty() {
        return None;
    }

    let incidents = last_updates(&covers).filter_map(|notice| notice.incident().cloned()).collect();
    Some(Delivery::new(vec![Message::Alerts(incidents)], covers))
}

pub(super) fn repeated_alerts(incidents: &[Arc<Incident>]) -> Delivery {
    Delivery::repetition(
        incidents.chunks(ALERTS_MAX).map(|it| Message::Alerts(it.to_vec())).collect(),
    )
}

fn all_notices<'a>(chains: impl Iterator<Item = &'a Chain>) -> Vec<ChainNotice> {
    let mut notices = Vec::new();
    for chain in chains {
        notices.extend(chain.notices.iter().map(|notice| ChainNotice::new(chain, notice.clone())));
    }
    notices
}

/// Selects one notice for each incident: the last one that is no acknowledgement, or else the
/// acknowledgement. So an acknowledgement does not hide the opening or escalation before it.
fn last_updates(covers: &[ChainNotice]) -> impl Iterator<Item = Notice> {
    let notices = covers.iter().map(|cover| &cover.notice).enumerate();

    let mut shown_positions = BTreeMap::<Option<u64>, usize>::new();
    for (position, notice) in notices.clone() {
        let shown_position = shown_positions.entry(notice.event().incident).or_insert(position);
        if notice.change() != IncidentChange::Acknowledged {
            *shown_position = position;
        }
    }

    notices
        .filter(move |(position, notice)| {
            shown_positions.get(&notice.event().incident) == Some(position)
        })
        .map(|(_, notice)| notice.clone())
}

/// How full a message is. Only the bytes of subjects count.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    notices: usize,
    bytes: usize,
}

impl Size {
    /// Adds notices about a subject if they fit, and returns whether they did. Anything fits into
    /// an empty message.
    fn try_add(&mut self, subject: &str, notices: usize) -> bool {
        let sum = Size {
            notices: self.notices + notices,
            bytes: self.bytes + notices * subject_bytes(subject),
        };
        let fits =
            self.notices == 0 || (sum.notices <= NOTICES_MAX && sum.bytes <= SUBJECTS_BYTES_MAX);
        if fits {
            *self = sum;
        }
        fits
    }
}
