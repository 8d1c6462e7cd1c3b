//! Keeps the alerts of a pager equal to the open incidents.
//!
//! A *page* is one alert at the pager, and a key identifies it. The replicated state assigns a page
//! to each *start*, which is the opening or an escalation of an incident. Several incidents may
//! share a page, and an incident gets another page when its severity rises.
//!
//! A page names its open incidents. It is acknowledged when all of them are acknowledged, and it is
//! resolved when none is left. People also resolve pages at the pager, where a trigger then opens a new
//! one. So only a start or a relapse sends a trigger, and a recovery never does.
//!
//! A trigger that has waited until its problem is over is dropped. The resolution is still sent,
//! because an attempt without a response may have reached the pager.
//!
//! A [`Notice`] is here one update of an incident, and a [`Chain`] has the waiting notices about one
//! subject, such as a cluster. A [`Delivery`] *covers* the notices that wait no longer after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{IncidentChange, IncidentKind};
use muster_state::incidents::IncidentUpdate;
use muster_state::incidents::{Incidents, Recipient};
use muster_state::{LogTime, State};

use super::backlog::Chain;
use super::message::{Message, Notice, PageAction};
use super::packing::{Delivery, group_first_notices};

/// The open incidents of a page.
#[derive(Default)]
struct PageMembers {
    /// The starts that the pager has accepted for this page, by the ID of their incident. Clusters that work again are left out.
    shown: BTreeMap<u64, Notice>,
    has_unacknowledged: bool,
}

/// What a notice does to which pages. Notices with the same effect share their messages.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PageEffect {
    action: PageAction,
    keys: Vec<String>,
}

/// Whether the first notice of a chain must wait, because further incidents can still join its page.
pub(super) fn is_grouping(
    chain: &Chain,
    incidents: &Incidents,
    pager: Recipient,
    now: LogTime,
) -> bool {
    let Some(notice) = chain.notices.first() else { return false };
    page_keys(notice, pager).iter().any(|key| incidents.is_grouping(key, now))
}

/// Packs the first notice of each chain. A delivery has no message if no page has to change.
pub(super) fn pack(chains: &[Chain], state: &State, pager: Recipient) -> Vec<Delivery> {
    let groups = group_first_notices(chains, |notice| PageEffect {
        action: action(notice),
        keys: page_keys(notice, pager),
    });
    let all_keys: BTreeSet<&str> =
        groups.iter().flat_map(|group| &group.key.keys).map(String::as_str).collect();
    let members = members_by_page(state.incidents(), pager, &all_keys);

    let mut deliveries = Vec::new();
    let mut updated_pages = BTreeSet::new();
    for group in &groups {
        let PageEffect { action, keys } = &group.key;
        let mut notices = group.notices();
        notices.retain(|notice| !is_obsolete_trigger(notice, state));
        if notices.is_empty() {
            deliveries.push(Delivery::new(Vec::new(), group.covers.clone()));
            continue;
        }

        let mut messages = Vec::new();
        for key in keys {
            // Each trigger adds its own incidents. An acknowledgement or a resolution depends only
            // on the members of the page, so each page needs it only once.
            if *action != PageAction::Trigger {
                let is_first = updated_pages.insert((*action, key));
                if !is_first {
                    continue;
                }
            }
            messages.extend(page_messages(*action, key, &notices, members.get(key.as_str())));
        }
        deliveries.push(Delivery::new(messages, group.covers.clone()));
    }
    deliveries
}

/// Whether the notice would wake somebody for a problem that is over.
fn is_obsolete_trigger(notice: &Notice, state: &State) -> bool {
    if !notice.is_start() {
        return false;
    }
    let Some(incident) = notice.incident() else { return false };

    // The incident of a cluster that works again triggers anew at a relapse. A punctual trigger is
    // still sent, so that chance does not decide whether a crash loop pages.
    let works_again =
        incident.kind == IncidentKind::ClusterUnheard && incident.calm_since.is_some();
    let is_late = state.time() - notice.event().time > state.monitoring().grace();
    !incident.is_open() || (works_again && is_late)
}

/// The messages that apply `notices` to one page, without hiding any of its open incidents.
///
/// 1. A page without open incidents gets the action as it is.
/// 2. A trigger names the new incidents, and then the incidents that the page shows already.
/// 3. The page is acknowledged when its last unacknowledged incident is acknowledged or resolved.
fn page_messages(
    action: PageAction,
    key: &str,
    notices: &[Notice],
    members: Option<&PageMembers>,
) -> Vec<Message> {
    let page = |action, notices: Vec<Notice>| Message::Page {
        action,
        key: key.to_owned(),
        notices: notices.into_iter().map(with_current_problem).collect(),
    };
    let Some(members) = members else { return vec![page(action, notices.to_vec())] };

    if action == PageAction::Trigger {
        let mut shown = members.shown.clone();
        shown.retain(|id, _| notices.iter().all(|notice| notice.event().incident != Some(*id)));
        let all_notices = notices.iter().cloned().chain(shown.into_values()).collect();
        return vec![page(action, all_notices)];
    }

    // A repeated acknowledgement could silence the page of a relapse.
    let mut incidents = notices.iter().filter_map(Notice::incident);
    let is_news =
        action == PageAction::Acknowledge || incidents.any(|it| it.acknowledgement().is_none());
    if is_news && !members.has_unacknowledged {
        return vec![page(PageAction::Acknowledge, notices.to_vec())];
    }
    Vec::new()
}

/// A relapse repeats the last start, but may have another cause.
fn with_current_problem(mut notice: Notice) -> Notice {
    if let Notice::Update(incident, position) = &mut notice
        && incident.updates.iter().rposition(IncidentUpdate::is_start) == Some(*position)
        && let Some(current) = incident.latest_problem.clone()
        && let Some(start) = Arc::make_mut(incident).updates.get_mut(*position)
    {
        start.event.details = current.details;
    }
    notice
}

/// Finds the open incidents of the pages with these `keys`. A page without any gets no entry.
fn members_by_page<'a>(
    incidents: &'a Incidents,
    pager: Recipient,
    keys: &BTreeSet<&str>,
) -> BTreeMap<&'a str, PageMembers> {
    let mut pages = BTreeMap::<&str, PageMembers>::new();
    for incident in incidents.open() {
        for (position, update) in incident.updates.iter().enumerate() {
            // Only a start that is addressed to this pager has the key of a page.
            let Some(key) = pager.page(update) else { continue };
            if !keys.contains(key) || pager.has_skipped(update) {
                continue;
            }

            let members = pages.entry(key).or_default();
            members.has_unacknowledged |= incident.acknowledgement().is_none();
            if pager.has_accepted(update) && incident.calm_since.is_none() {
                members.shown.insert(incident.id, Notice::Update(Arc::clone(incident), position));
            }
        }
    }
    pages
}

fn action(notice: &Notice) -> PageAction {
    match notice.change() {
        IncidentChange::Opened | IncidentChange::Escalated => PageAction::Trigger,
        IncidentChange::Acknowledged => PageAction::Acknowledge,
        // `Unspecified` is a notice without an incident. It has no page, so nothing is resolved.
        IncidentChange::Resolved | IncidentChange::Unspecified => PageAction::Resolve,
    }
}

/// The keys of the pages that a notice changes. A start changes only its own page. An
/// acknowledgement or a resolution changes all pages that the incident has had until then.
fn page_keys(notice: &Notice, pager: Recipient) -> Vec<String> {
    let Notice::Update(incident, position) = notice else { return Vec::new() };
    let first = if notice.is_start() { *position } else { 0 };
    let updates = incident.updates.iter().take(position + 1).skip(first);

    let mut keys: Vec<String> =
        updates.filter_map(|update| pager.page(update)).map(str::to_owned).collect();
    keys.dedup();
    keys
}
