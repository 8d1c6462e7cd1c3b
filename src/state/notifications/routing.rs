//! Which receiver gets which incidents and events.

use std::sync::Arc;

use crate::incidents::Incident;
use crate::incidents::ReceiverSet;
use muster_log::{
    FleetEventKind, IncidentKind, ReceiverKind, ReceiverRecord, ReceiverSettings, Severity,
};
use muster_system::saturating_cast;

use super::{DeliveryHandler, Receivers};
use crate::State;
use crate::events::{Event, is_about_cluster};
use crate::fleet::Cluster;
use crate::fleet::tiers::{PRODUCTION, loss_severity};
use crate::level::{AppliedEntry, Feature};
use crate::selector::{CLUSTER_ID, Selector, TIER};

/// The filter of a receiver: its minimum severity, its regions and its selector of labels.
#[derive(Debug)]
pub struct Route<'a> {
    settings: &'a ReceiverSettings,
    selector: Selector,
    /// Whether `tier=production` also selects a cluster without a tier.
    has_default_tier: bool,
}

impl Route<'_> {
    /// A paused receiver has no route. Neither has a watchdog, because it gets only signs of life.
    pub fn of(receiver: &ReceiverRecord) -> Option<Route<'_>> {
        let settings = receiver.settings.as_ref()?;
        if settings.paused || settings.kind() == ReceiverKind::Watchdog {
            return None;
        }
        let selector = Selector::parse(&settings.selector).ok()?;
        Some(Route { settings, selector, has_default_tier: true })
    }

    fn at(receiver: &ReceiverRecord, entry: AppliedEntry) -> Option<Route<'_>> {
        Some(Route { has_default_tier: entry.has(Feature::DefaultTier), ..Route::of(receiver)? })
    }

    /// Whether the receiver gets an incident. If the incident's `cluster` is given, its current
    /// labels and region are used instead of the copies in the incident.
    pub fn matches(&self, incident: &Incident, cluster: Option<&Cluster>) -> bool {
        let label = |key: &str| match cluster {
            _ if key == CLUSTER_ID => {
                incident.is_about_cluster().then_some(incident.subject.as_str())
            }
            Some(cluster) => cluster.label(key),
            None => incident.label(key),
        };
        // The kinds about a cluster or a region precede `FleetDisrupted` in the enum.
        let has_region = incident.kind < IncidentKind::FleetDisrupted;
        let region = cluster.map_or(incident.region.as_str(), Cluster::region);
        let is_about_this_receiver =
            incident.kind == IncidentKind::Receiver && incident.subject == self.settings.name;

        !is_about_this_receiver
            && self.is_severe_enough(incident.severity())
            && (!has_region || self.is_in_region(region))
            && self.matches_labels(label)
    }

    /// Whether the receiver gets the incidents of a cluster with this severity.
    pub fn selects(&self, id: &str, cluster: &Cluster, severity: Severity) -> bool {
        self.is_severe_enough(severity)
            && self.is_in_region(cluster.region())
            && self
                .matches_labels(|key| if key == CLUSTER_ID { Some(id) } else { cluster.label(key) })
    }

    /// Whether the receiver gets the most severe incidents of a cluster: lost and unprotected.
    pub fn gets_loss_of(&self, id: &str, cluster: &Cluster) -> bool {
        self.selects(id, cluster, loss_severity(cluster.tier()))
    }

    /// Whether the receiver gets the warnings about Muster itself, which have no labels.
    pub fn gets_own_warnings(&self) -> bool {
        self.is_severe_enough(Severity::Warning) && self.selector.matches(|_| None)
    }

    fn matches_event(&self, event: &Event, state: &State) -> bool {
        use FleetEventKind::{RegionDisrupted, RegionRecovered};
        let is_cluster = is_about_cluster(event.kind());
        let has_region = is_cluster
            || !event.region.is_empty()
            || [RegionDisrupted, RegionRecovered].contains(&event.kind());
        let label = |key: &str| match key {
            _ if !is_cluster => None,
            CLUSTER_ID => Some(event.subject.as_str()),
            _ => state.fleet.get(&event.subject)?.label(key),
        };

        self.is_severe_enough(event.severity)
            && (!has_region || self.is_in_region(&event.region))
            && self.matches_labels(label)
    }

    /// A cluster without a tier also matches as what it is, so that no receiver loses its incidents.
    fn matches_labels<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        let in_production = |key: &str| if key == TIER { Some(PRODUCTION) } else { label(key) };
        let lacks_tier = || label(CLUSTER_ID).is_some() && label(TIER).is_none();
        self.selector.matches(&label)
            || (self.has_default_tier && lacks_tier() && self.selector.matches(in_production))
    }

    fn is_severe_enough(&self, severity: Severity) -> bool {
        severity != Severity::None && severity >= self.settings.min_severity()
    }

    fn is_in_region(&self, region: &str) -> bool {
        self.settings.regions.is_empty() || self.settings.regions.iter().any(|it| it == region)
    }
}

/// The events after `position` that belong to no incident and that a receiver gets, oldest first.
/// Only webhooks get such events.
pub fn plain_events<'a>(
    receiver: &'a ReceiverRecord,
    state: &'a State,
    position: u64,
) -> impl Iterator<Item = &'a Arc<Event>> {
    let route =
        Route::at(receiver, state.entry()).filter(|it| it.settings.kind() == ReceiverKind::Webhook);
    route.into_iter().flat_map(move |route| {
        let events = state.events.after(position);
        events.filter(move |event| event.incident.is_none() && route.matches_event(event, state))
    })
}

/// The number of notifications that a receiver has not got yet, without the failed deliveries.
pub fn queue_len(receiver: &ReceiverRecord, state: &State) -> u64 {
    let to_u64 = |count: usize| saturating_cast::<u64>(count);
    let events = plain_events(receiver, state, receiver.position).count();

    // The waiting updates and events include failed ones, which are subtracted. Only an event
    // without an incident that the position has passed was not counted in the first place.
    let is_counted = |event: u64| {
        let stored = state.events.get(event);
        event > receiver.position || stored.is_none_or(|it| it.incident.is_some())
    };
    let failed =
        receiver.failed.iter().filter(|it| it.next().is_some() && is_counted(it.event)).count();

    (state.incidents().waiting(ReceiverSet::of(receiver)) + to_u64(events))
        .saturating_sub(to_u64(failed))
}

impl Receivers {
    pub(crate) fn slots(&self) -> ReceiverSet {
        self.iter().map(|receiver| ReceiverSet::of(receiver)).collect()
    }

    /// Gives each new receiver the lowest free slot. The slot 0 means that it has none.
    fn assign_slots(&mut self) {
        while let Some(receiver) = { self.iter().find(|it| it.slot == 0).cloned() } {
            let slot = self.slots().free_slot();
            self.insert(ReceiverRecord { slot, ..receiver.as_ref().clone() });
        }
    }
}

impl DeliveryHandler<'_> {
    /// Addresses the incidents that a log entry has opened or changed to the receivers that match.
    pub(crate) fn route_incidents(&mut self) {
        let mut next = self.incidents.take_unrouted();
        if next.is_none() {
            return;
        }

        self.receivers.assign_slots();
        let routes = self
            .receivers
            .iter()
            .filter_map(|it| Some((ReceiverSet::of(it), Route::at(it, self.entry)?)));
        let routes: Vec<_> = routes.collect();
        let of_kind = |kind| -> ReceiverSet {
            let routes = routes.iter().filter(|(_, route)| route.settings.kind() == kind);
            routes.map(|(receiver, _)| *receiver).collect()
        };
        let pagers = of_kind(ReceiverKind::Pagerduty);
        let mut told_of_relapses = pagers;
        if self.entry.has(Feature::RecordedRelapses) {
            told_of_relapses = pagers.with(of_kind(ReceiverKind::Alertmanager));
        }
        self.incidents.repeat_relapsed_pages(told_of_relapses, self.entry);

        while let Some(id) = next {
            let receivers = self.matching_receivers(id, &routes);
            let new_receivers = self.incidents.address(id, receivers);
            let new_pagers = new_receivers.intersection(pagers);
            if !new_pagers.is_empty() && self.entry.has(Feature::SeparateDeliveries) {
                // These pagers may already have the alert that the incident shares with others,
                // and would then notify nobody.
                self.incidents.separate_page(id, new_pagers, self.entry.index);
            }
            next = self.incidents.take_unrouted();
        }
    }

    /// The receivers whose routes match an incident. A resolved incident matches none.
    fn matching_receivers(&self, id: u64, routes: &[(ReceiverSet, Route<'_>)]) -> ReceiverSet {
        let Some(incident) = self.incidents.get(id).filter(|it| it.is_open()) else {
            return ReceiverSet::default();
        };

        let cluster =
            if incident.is_about_cluster() { self.fleet.get(&incident.subject) } else { None };
        let matching = routes.iter().filter(|(_, route)| route.matches(incident, cluster));
        matching.map(|(receiver, _)| *receiver).collect()
    }
}
