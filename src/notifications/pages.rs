//! Keeps the alerts of a pager equal to their open incidents. A page names these incidents, is
//! acknowledged when all of them are, and is resolved when none is left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::IncidentChange;
use muster_state::LogTime;
use muster_state::incidents::{IncidentExt as _, Incidents, Recipient};

use super::backlog::Chain;
use super::message::{Message, Notice, PageAction};
use super::packing::{Delivery, group_first_notices};

/// The open incidents of a page.
#[derive(Default)]
struct Members {
    /// The problems that the pager has accepted, by incident.
    shown: BTreeMap<u64, Notice>,
    has_unacknowledged: bool,
}

/// Whether the next notice must wait until its page is complete.
pub(super) fn is_gathering(
    chain: &Chain,
    incidents: &Incidents,
    to: Recipient,
    now: LogTime,
) -> bool {
    let first = chain.notices.first();
    first.is_some_and(|first| keys(first, to).iter().any(|key| incidents.is_gathering(key, now)))
}

/// Delivers the first notice of each chain.
pub(super) fn pack(chains: &[Chain], incidents: &Incidents, to: Recipient) -> Vec<Delivery> {
    let groups = group_first_notices(chains, |notice| (action(notice), keys(notice, to)));
    let pages = members(
        incidents,
        to,
        &groups.iter().flat_map(|((_, keys), _)| keys).map(String::as_str).collect(),
    );
    let mut deliveries = Vec::new();
    let mut updated = BTreeSet::new();
    for ((action, keys), covers) in &groups {
        let notices: Vec<Notice> = covers.iter().map(|(_, notice)| notice.clone()).collect();
        let due = keys
            .iter()
            .filter(|key| *action == PageAction::Trigger || updated.insert((*action, *key)));
        let messages =
            due.flat_map(|key| messages(*action, key, &notices, pages.get(key.as_str())));
        deliveries.push(Delivery::new(messages.collect(), covers.clone()));
    }
    deliveries
}

fn messages(
    action: PageAction,
    key: &str,
    notices: &[Notice],
    members: Option<&Members>,
) -> Vec<Message> {
    let page = |action, notices| Message::Page { action, key: key.to_owned(), notices };
    let Some(members) = members else { return vec![page(action, notices.to_vec())] };
    let mut shown = members.shown.clone();
    if action == PageAction::Trigger {
        shown.retain(|id, _| notices.iter().all(|notice| notice.event().incident != *id));
        return vec![page(action, notices.iter().cloned().chain(shown.into_values()).collect())];
    }
    let has_shrunk = action == PageAction::Resolve && !shown.is_empty();
    let update = has_shrunk.then(|| page(PageAction::Trigger, shown.into_values().collect()));
    let acknowledgement =
        (!members.has_unacknowledged).then(|| page(PageAction::Acknowledge, notices.to_vec()));
    update.into_iter().chain(acknowledgement).collect()
}

fn members<'a>(
    incidents: &'a Incidents,
    to: Recipient,
    keys: &BTreeSet<&str>,
) -> BTreeMap<&'a str, Members> {
    let mut pages = BTreeMap::<&str, Members>::new();
    for incident in incidents.open() {
        for (at, update) in incident.updates.iter().enumerate() {
            let Some(key) =
                to.page(update).filter(|key| keys.contains(key) && !to.has_skipped(update))
            else {
                continue;
            };
            let members = pages.entry(key).or_default();
            members.has_unacknowledged |= incident.acknowledgement().is_none();
            if to.has_accepted(update) {
                members.shown.insert(incident.id, Notice::Update(Arc::clone(incident), at));
            }
        }
    }
    pages
}

fn action(notice: &Notice) -> PageAction {
    match notice.change() {
        IncidentChange::Opened | IncidentChange::Escalated => PageAction::Trigger,
        IncidentChange::Acknowledged => PageAction::Acknowledge,
        IncidentChange::Resolved | IncidentChange::Unspecified => PageAction::Resolve,
    }
}

/// The page of a start, or else all pages of the incident so far.
fn keys(notice: &Notice, to: Recipient) -> Vec<String> {
    let Notice::Update(incident, at) = notice else { return Vec::new() };
    let updates =
        incident.updates.iter().take(at + 1).skip(if notice.is_start() { *at } else { 0 });
    let mut keys: Vec<String> =
        updates.filter_map(|update| to.page(update)).map(str::to_owned).collect();
    keys.dedup();
    keys
}
