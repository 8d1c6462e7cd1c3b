//! Puts waiting notices into messages. Many notices share a message; none is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::{Incident, IncidentChange};
use muster_state::LogTime;
use muster_state::monitoring::events::cluster_of;

use super::backlog::Chain;
use super::message::{Message, NOTICES_MAX, Notice, SUBJECTS_BYTES_MAX, subject_bytes};

/// Incidents in one request to Alertmanager.
const ALERTS_MAX: usize = 500;

/// Messages that deliver some notices, once the receiver has accepted all of them.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub messages: Vec<Message>,
    /// The notices, with the subjects of their chains. Empty for a repetition.
    pub(super) covers: Vec<(String, Notice)>,
    /// Earlier notices that are skipped if it succeeds.
    pub(super) overtakes: Vec<(String, Notice)>,
}

impl Delivery {
    pub(super) fn repetition(messages: Vec<Message>) -> Delivery {
        Delivery::new(messages, Vec::new())
    }

    pub(super) fn new(messages: Vec<Message>, covers: Vec<(String, Notice)>) -> Delivery {
        Delivery { messages, covers, overtakes: Vec::new() }
    }

    pub(super) fn subjects(&self) -> Vec<&str> {
        let mut subjects: Vec<&str> =
            self.covers.iter().map(|(subject, _)| subject.as_str()).collect();
        subjects.dedup();
        subjects
    }

    fn of(covers: Vec<(String, Notice)>, message: impl Fn(Vec<Notice>) -> Message) -> Delivery {
        let notices = covers.iter().map(|(_, notice)| notice.clone()).collect();
        Delivery::new(vec![message(notices)], covers)
    }
}

/// The first notice of each chain as an event. With `combines`, those of clusters with the same type
/// and severity share a message.
pub(super) fn events(chains: &[Chain], combines: bool) -> Vec<Delivery> {
    let groups = group_first_notices(chains, |notice| {
        let event = notice.event();
        let is_combined = combines && cluster_of(event).is_some();
        (event.kind, event.severity, if is_combined { 0 } else { event.sequence })
    });
    groups.into_iter().map(|(_, covers)| Delivery::of(covers, Message::Events)).collect()
}

/// Attempts for a chain whose first notice is refused: as usual, and then without more and more of its
/// first notices, until one is accepted.
pub(super) fn overtaking(chain: &Chain, pack: impl Fn(Chain) -> Vec<Delivery>) -> Vec<Delivery> {
    let mut rest = chain.clone();
    let mut overtakes = Vec::new();
    let mut deliveries = Vec::new();
    while !rest.notices.is_empty() {
        // Without a request, the receiver has accepted nothing.
        let attempts = pack(rest.clone())
            .into_iter()
            .filter(|attempt| !attempt.messages.is_empty() || overtakes.is_empty());
        deliveries
            .extend(attempts.map(|attempt| Delivery { overtakes: overtakes.clone(), ..attempt }));
        overtakes.push((chain.subject.clone(), rest.notices.remove(0)));
    }
    deliveries
}

/// The first notice of each chain, in groups with the same key that fit into a message.
pub(super) fn group_first_notices<K: Ord + Clone>(
    chains: &[Chain],
    key: impl Fn(&Notice) -> K,
) -> Vec<(K, Vec<(String, Notice)>)> {
    let mut groups: Vec<(K, Vec<(String, Notice)>)> = Vec::new();
    // The position of the last group with each key, and its size.
    let mut last = BTreeMap::<K, (usize, Size)>::new();
    for (chain, notice) in chains.iter().filter_map(|it| Some((it, it.notices.first()?))) {
        let key = key(notice);
        let cover = (chain.subject.clone(), notice.clone());
        if let Some((at, size)) = last.get_mut(&key)
            && size.try_add(&chain.subject, 1)
            && let Some((_, group)) = groups.get_mut(*at)
        {
            group.push(cover);
        } else {
            last.insert(
                key.clone(),
                (groups.len(), Size { notices: 1, bytes: subject_bytes(&chain.subject) }),
            );
            groups.push((key, vec![cover]));
        }
    }
    groups
}

/// One message for people, with as many of the first chains as fit.
pub(super) fn digest(chains: &[Chain]) -> Option<Delivery> {
    let mut size = Size::default();
    let fitting = chains.iter().take_while(|it| size.try_add(&it.subject, it.notices.len()));
    let covers = covers(fitting);
    let shown = if mutant!(DigestTruncated) { 3 } else { usize::MAX };
    let notices = last_updates(&covers).take(shown).collect();
    (!covers.is_empty()).then(|| Delivery::new(vec![Message::Digest(notices)], covers))
}

pub(super) fn reminder(incidents: &[&Arc<Incident>], now: LogTime) -> Delivery {
    let mut size = Size::default();
    let fitting = incidents.iter().take_while(|it| size.try_add(&it.subject, 1));
    let notices: Vec<Notice> = fitting.map(|it| Notice::problem_of(it)).collect();
    let omitted = incidents.len() - notices.len();
    Delivery::repetition(vec![Message::Reminder { notices, omitted, now }])
}

/// One request to Alertmanager, with as many of the first chains as fit.
pub(super) fn alerts(chains: &[Chain]) -> Option<Delivery> {
    let mut notices = 0;
    let covers = covers(chains.iter().take_while(|chain| {
        notices += chain.notices.len();
        notices <= ALERTS_MAX
    }));
    let incidents = last_updates(&covers).filter_map(|it| it.incident().cloned()).collect();
    (!covers.is_empty()).then(|| Delivery::new(vec![Message::Alerts(incidents)], covers))
}

pub(super) fn repeated_alerts(incidents: &[Arc<Incident>]) -> Delivery {
    Delivery::repetition(
        incidents.chunks(ALERTS_MAX).map(|it| Message::Alerts(it.to_vec())).collect(),
    )
}

fn covers<'a>(chains: impl Iterator<Item = &'a Chain>) -> Vec<(String, Notice)> {
    let notices =
        |chain: &'a Chain| chain.notices.iter().map(|it| (chain.subject.clone(), it.clone()));
    chains.flat_map(notices).collect()
}

/// The last update of each incident. An acknowledgement does not hide the start that precedes it.
fn last_updates(covers: &[(String, Notice)]) -> impl Iterator<Item = Notice> {
    let mut last = BTreeMap::<u64, usize>::new();
    for (at, (_, notice)) in covers.iter().enumerate() {
        let known = last.entry(notice.event().incident).or_insert(at);
        if notice.change() != IncidentChange::Acknowledged {
            *known = at;
        }
    }
    let shown = covers.iter().enumerate();
    let shown = shown.filter(move |(at, (_, it))| last.get(&it.event().incident) == Some(at));
    shown.map(|(_, (_, notice))| notice.clone())
}

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    notices: usize,
    bytes: usize,
}

impl Size {
    /// Adds notices about a subject, if they fit. The first ones always do.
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
