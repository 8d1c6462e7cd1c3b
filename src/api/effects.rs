//! Compares the states before and after a dry run: roles, maintenance, routing and incidents of each cluster.

use std::collections::BTreeSet;

use muster_log::{IncidentKind, Severity};
use muster_proto::v1::{Effect, EffectKind, Effects, WarningKind};
use muster_state::events::severity_name;
use muster_state::fleet::Cluster;
use muster_state::fleet::silence::Silence;
use muster_state::fleet::tiers::resembles_production;
use muster_state::incidents::CLUSTER_KINDS;
use muster_state::management::policies::Policy;
use muster_state::notifications::{Route, name_of};
use muster_state::{LogTime, State};
use muster_views::effects::EffectSum;
use muster_views::similar::region_in_other_case;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::plan_warnings::about;
use crate::role_effects::ClusterRoles;

pub(crate) struct Comparison<'a> {
    before: Side<'a>,
    after: Side<'a>,
    /// The names of the maintenance silences that exist in either state.
    silences: BTreeSet<&'a str>,
    changed_silences: BTreeSet<&'a str>,
    /// Both the earlier and the later version of each policy that has changed.
    changed_policies: Vec<&'a Policy>,
    receivers: Vec<Routes<'a>>,
    /// The regions that gain a cluster.
    entered_regions: BTreeSet<String>,
    sum: EffectSum,
    /// The clusters for which a changed silence or receiver stays as it is.
    kept: EffectSum,
    /// Identifies the plan, so that a confirmation fails if the plan has changed since it was shown.
    /// It leaves out incidents, which come and go on their own.
    digest: Sha256,
}

struct Side<'a> {
    state: &'a State,
    /// The state with the incidents that the leader's next evaluation opens and ends.
    evaluated: State,
}

/// One cluster in both states.
struct ClusterChange<'a> {
    id: &'a str,
    old: Option<&'a Cluster>,
    new: &'a Cluster,
    /// Whether the cluster is new, is newly enrolled, or has other attributes.
    is_changed: bool,
}

/// The conditions of a receiver in both states.
struct Routes<'a> {
    name: &'a str,
    before: Option<Route<'a>>,
    after: Option<Route<'a>>,
    is_changed: bool,
}

/// How far a maintenance covers a cluster. A greater value means more maintenance.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    None,
    Planned,
    RunningUntil(LogTime),
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(before: &'a State, after: &'a State) -> Self {
        let mut silences = BTreeSet::new();
        let mut changed_silences = BTreeSet::new();
        let mut changed_policies = Vec::new();
        for (one, other) in [(before, after), (after, before)] {
            for silence in one.monitoring().planned_silences().iter().map(|parsed| &parsed.silence)
            {
                let twin = other.monitoring().planned_silences().get(&silence.name);
                silences.insert(silence.name.as_str());
                if twin.is_none_or(|twin| twin.silence != *silence) {
                    changed_silences.insert(silence.name.as_str());
                }
            }
            changed_policies.extend(one.management().policies().iter().filter(|policy| {
                let twin = other.management().policies().get(&policy.definition.name);
                twin.is_none_or(|twin| twin.definition != policy.definition)
            }));
        }

        Comparison {
            before: Side { state: before, evaluated: before.clone() },
            after: Side { state: after, evaluated: after.clone() },
            silences,
            changed_silences,
            changed_policies,
            receivers: Vec::new(),
            entered_regions: BTreeSet::new(),
            sum: EffectSum::default(),
            kept: EffectSum::default(),
            digest: Sha256::new(),
        }
    }

    /// Also compares the routing of notifications, which reveals the names of the receivers.
    pub(crate) fn include_receivers(&mut self) {
        let before = self.before.state;
        let after = self.after.state;
        let receivers = before.receivers().iter().chain(after.receivers().iter());
        let names: BTreeSet<&str> = receivers.map(|receiver| name_of(receiver)).collect();
        self.receivers = names.into_iter().map(|name| Routes::new(name, before, after)).collect();
    }

    pub(crate) fn into_effects(mut self) -> Effects {
        self.digest_replaced();
        let mut warnings = Vec::new();
        for region in &self.entered_regions {
            let groups = self.after.state.fleet().counts().groups();
            let text = region_in_other_case(region, groups.map(|(region, ..)| region));
            warnings.extend(text.map(|it| about(WarningKind::SimilarRegion, "region", region, it)));
        }
        Effects {
            digest: self.digest.finalize().to_vec(),
            warning_details: warnings,
            ..self.sum.into_effects_beside(&self.kept)
        }
    }

    /// A confirmation does not hold for another silence or receiver with the same name.
    fn digest_replaced(&mut self) {
        let before = self.before.state;
        let silences = before.monitoring().planned_silences();
        for old in self.changed_silences.iter().filter_map(|name| silences.get(name)) {
            // The digest omits the fields that change as time passes.
            let end = if old.silence.recurs() { LogTime::NEVER } else { old.silence.lasts_until() };
            let lasting = muster_log::SilenceRecord { is_waiting: false, ..old.silence.record() };
            let lasting = lasting.with_start(LogTime::NEVER).with_end(end);
            self.digest.update(lasting.encode_length_delimited_to_vec());
        }

        let changed = self.receivers.iter().filter(|routes| routes.is_changed);
        for old in
            changed.filter_map(|routes| before.receivers().get(routes.name)?.settings.as_ref())
        {
            self.digest.update(old.encode_length_delimited_to_vec());
        }
    }

    pub(crate) fn add_cluster(&mut self, id: &str) {
        let before = self.before.state;
        let after = self.after.state;
        let Some(new) = after.fleet().get(id) else { return };
        let old = before.fleet().get(id);

        let is_enrolled = |state: &State| state.management().clusters().get(id).is_some();
        // The first enrollment also brings the policies into force that selected the cluster before.
        let old_with_roles = if is_enrolled(before) == is_enrolled(after) { old } else { None };
        let is_changed = old_with_roles.is_none_or(|old| old.attributes != new.attributes);
        let is_touched =
            is_changed || self.changed_policies.iter().any(|policy| policy.selects(id, new));

        let roles = ClusterRoles { id, before, after, old: old_with_roles, new, is_touched };
        let mut effects = roles.effects();
        let change = ClusterChange { id, old, new, is_changed };
        effects.extend(self.maintenance_effects(&change));
        let incidents =
            if is_changed || !effects.is_empty() { self.incidents(id) } else { Vec::new() };
        for routes in self.receivers.iter().filter(|routes| is_changed || routes.is_changed) {
            let effect = routes.effect(id, old, new);
            if effect.is_none() && routes.is_changed && routes.gets_afterwards(id, new) {
                self.kept.add(of_cluster(id, named(EffectKind::RoutingBegins, routes.name)));
            }
            effects.extend(effect);
        }
        if old.is_none_or(|old| old.region() != new.region()) {
            self.entered_regions.insert(new.region().to_owned());
        }
        if resembles_production(new.tier()) && old.is_none_or(|old| old.tier() != new.tier()) {
            effects.push(named(EffectKind::SimilarTier, new.tier()));
        }

        if is_changed || !effects.is_empty() {
            self.digest_effects(id, &effects);
        }
        for effect in effects.into_iter().chain(incidents) {
            self.sum.add(of_cluster(id, effect));
        }
    }

    fn digest_effects(&mut self, id: &str, effects: &[Effect]) {
        self.digest.update(format!("{id:?} {}:", effects.len()));
        for effect in effects {
            self.digest.update(effect.encode_length_delimited_to_vec());
        }
    }

    fn maintenance_effects(&mut self, change: &ClusterChange<'_>) -> Vec<Effect> {
        let ClusterChange { id, old, new, is_changed } = *change;
        let old_silences = self.before.state.monitoring().planned_silences();
        let silence_names = if is_changed { &self.silences } else { &self.changed_silences };
        let mut immediate = Vec::new();
        if is_changed {
            immediate.extend(old.into_iter().flat_map(|old| self.before.immediate_silences(old)));
            immediate.extend(self.after.immediate_silences(new));
        }
        let own_names: BTreeSet<&str> = immediate.iter().map(|it| it.name.as_str()).collect();

        let mut effects = Vec::new();
        for name in silence_names.union(&own_names) {
            let had = old.map_or(Coverage::None, |old| self.before.coverage(name, id, old));
            let has = self.after.coverage(name, id, new);
            if had == has {
                if has != Coverage::None && self.changed_silences.contains(name) {
                    self.kept.add(of_cluster(id, named(EffectKind::MaintenanceBegins, name)));
                }
                continue;
            }

            // `digest_replaced` covers only a maintenance that had a silence.
            if old_silences.get(name).is_none() {
                self.digest.update(format!("{had:?}"));
            }
            let kind = if had < has {
                EffectKind::MaintenanceBegins
            } else if has <= Coverage::Planned {
                EffectKind::MaintenanceEnds
            } else {
                EffectKind::MaintenanceShortens
            };
            effects.push(named(kind, name));
        }
        effects
    }

    fn incidents(&mut self, id: &str) -> Vec<Effect> {
        self.before.evaluated.rehearse_evaluation(id);
        self.after.evaluated.rehearse_evaluation(id);

        let mut changes = BTreeSet::new();
        for kind in CLUSTER_KINDS {
            let old = self.before.severity(kind, id);
            let new = self.after.severity(kind, id);
            if new != old
                && let Some(new) = new
            {
                changes.insert((EffectKind::IncidentsBegin, new));
            }
            if new < old
                && let Some(old) = old
            {
                changes.insert((EffectKind::IncidentsEnd, old));
            }
        }
        changes.into_iter().map(|(kind, severity)| named(kind, severity_name(severity))).collect()
    }
}

impl<'a> Routes<'a> {
    fn new(name: &'a str, before: &'a State, after: &'a State) -> Self {
        let old = before.receivers().get(name);
        let new = after.receivers().get(name);
        Routes {
            name,
            before: old.and_then(|receiver| Route::of(receiver)),
            after: new.and_then(|receiver| Route::of(receiver)),
            is_changed: old != new,
        }
    }

    fn gets_afterwards(&self, id: &str, cluster: &Cluster) -> bool {
        self.after.as_ref().is_some_and(|route| {
            route.gets_loss_of(id, cluster) && route.selects(id, cluster, Severity::Critical)
        })
    }

    fn effect(&self, id: &str, old: Option<&Cluster>, new: &Cluster) -> Option<Effect> {
        let change = |severity| {
            let gets = |route: &Route<'_>, cluster| {
                route.gets_loss_of(id, cluster) && route.selects(id, cluster, severity)
            };
            let had = self.before.as_ref().zip(old).is_some_and(|(route, old)| gets(route, old));
            let has = self.after.as_ref().is_some_and(|route| gets(route, new));
            match (had, has) {
                (false, true) => Some(EffectKind::RoutingBegins),
                (true, false) => Some(EffectKind::RoutingEnds),
                _ => None,
            }
        };

        // The incidents of clusters have no other severities.
        let (kind, only) = match (change(Severity::Warning), change(Severity::Critical)) {
            (Some(kind), Some(_)) => (kind, None),
            (Some(kind), None) => (kind, Some(Severity::Warning)),
            (None, kind) => (kind?, Some(Severity::Critical)),
        };
        Some(Effect {
            severity: only.map_or("", severity_name).to_owned(),
            ..named(kind, self.name)
        })
    }
}

impl Side<'_> {
    /// `muted` is an attribute of its cluster, and is no effect.
    fn immediate_silences(&self, cluster: &Cluster) -> impl Iterator<Item = Silence> + use<> {
        let all = self.state.evaluator().immediate_silences(cluster, self.state.time());
        all.into_iter().filter(|it| !it.is_muted_attribute())
    }

    fn coverage(&self, silence: &str, id: &str, cluster: &Cluster) -> Coverage {
        let immediate = self.immediate_silences(cluster).filter(|it| it.name == silence);
        let ends = immediate.map(|it| Coverage::RunningUntil(it.lasts_until()));
        let by_attributes = ends.max().unwrap_or(Coverage::None);
        let silence = self.state.monitoring().planned_silences().get(silence);
        let by_silence = match silence.filter(|silence| silence.selects(id, cluster)) {
            None => Coverage::None,
            Some(parsed) if parsed.silence.is_waiting() => Coverage::Planned,
            Some(parsed) => Coverage::RunningUntil(parsed.silence.lasts_until()),
        };
        by_attributes.max(by_silence)
    }

    /// None without an open incident.
    fn severity(&self, kind: IncidentKind, id: &str) -> Option<Severity> {
        self.evaluated.incidents().find_open(kind, id).map(|incident| incident.severity())
    }
}

fn of_cluster(id: &str, effect: Effect) -> Effect {
    Effect { clusters: 1, ids: vec![id.to_owned()], ..effect }
}

pub(crate) fn named(kind: EffectKind, name: &str) -> Effect {
    Effect { kind: kind.into(), name: name.to_owned(), ..Effect::default() }
}
