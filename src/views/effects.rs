//! The effects of a change: their sum over clusters, and their text in every plan.

use std::collections::BTreeMap;

use muster_proto::v1::{Effect, EffectKind, Effects, PlanResponse};
use muster_system::saturating_cast;
use tonic::Status;

/// IDs in an effect.
const IDS_MAX: usize = 10;
/// The limit for all texts together. gRPC clients accept 4 MiB by default.
const BYTES_MAX: usize = 2 << 20;

/// Joins effects that differ only in their clusters.
#[derive(Debug, Default)]
pub struct EffectSum {
    /// By kind and texts.
    effects: BTreeMap<(i32, Vec<String>), Effect>,
    bytes: usize,
    is_incomplete: bool,
}

impl EffectSum {
    pub fn add(&mut self, effect: Effect) {
        let key = key_of(&effect);
        let has_room = self.bytes < BYTES_MAX;
        if let Some(sum) = self.effects.get_mut(&key) {
            sum.clusters += effect.clusters;
            sum.unmanaged += effect.unmanaged;
            let free_slots = if has_room { IDS_MAX.saturating_sub(sum.ids.len()) } else { 0 };
            for id in effect.ids.into_iter().take(free_slots) {
                self.bytes += id.len();
                sum.ids.push(id);
            }
        } else if has_room {
            self.bytes += key.1.iter().chain(&effect.ids).map(String::len).sum::<usize>();
            self.effects.insert(key, effect);
        } else {
            self.is_incomplete = true;
        }
    }

    /// `kept` has the clusters that a silence or a receiver already covers, as if it began to.
    pub fn into_effects_beside(mut self, kept: &EffectSum) -> Effects {
        for effect in self.effects.values_mut() {
            let kind = match effect.kind() {
                EffectKind::MaintenanceBegins | EffectKind::MaintenanceEnds => {
                    EffectKind::MaintenanceBegins
                }
                EffectKind::RoutingBegins | EffectKind::RoutingEnds => EffectKind::RoutingBegins,
                _ => continue,
            };
            let wanted =
                Effect { kind: kind.into(), name: effect.name.clone(), ..Effect::default() };
            if let Some(rest) = kept.effects.get(&key_of(&wanted)) {
                effect.kept = rest.clusters;
                effect.kept_ids.clone_from(&rest.ids);
            }
        }
        self.into_effects()
    }

    pub fn into_effects(self) -> Effects {
        Effects {
            effects: self.effects.into_values().collect(),
            incomplete: self.is_incomplete,
            ..Effects::default()
        }
    }
}

fn key_of(effect: &Effect) -> (i32, Vec<String>) {
    let texts = [&effect.name, &effect.project, &effect.severity].into_iter();
    (effect.kind, texts.chain(&effect.roles).chain(&effect.principals).cloned().collect())
}

/// The error of the first step that would fail, or else the plan.
pub fn first_failure(plan: PlanResponse) -> Result<PlanResponse, Status> {
    match plan.failures.first() {
        Some(failure) => Err(Status::new(failure.code.into(), failure.message.clone())),
        None => Ok(plan),
    }
}

/// Splits effects into what must stay the same until their confirmation, and the numbers of incidents
/// that are too many to name. Those change all the time in a large fleet.
pub fn to_confirm(effects: &Effects) -> (Effects, Vec<u64>) {
    let mut stable =
        Effects { warnings: Vec::new(), warning_details: Vec::new(), ..effects.clone() };
    let mut numbers = Vec::new();
    for effect in &mut stable.effects {
        (effect.kept, effect.kept_ids) = (0, Vec::new());
        if [EffectKind::IncidentsBegin, EffectKind::IncidentsEnd].contains(&effect.kind())
            && u64::try_from(effect.ids.len()) != Ok(effect.clusters)
        {
            numbers.push(std::mem::take(&mut effect.clusters));
            effect.ids.clear();
        }
    }
    (stable, numbers)
}

/// Whether the numbers of [`to_confirm`] differ by less than a factor of two.
pub fn are_close(shown: &[u64], current: &[u64]) -> bool {
    shown.len() == current.len()
        && shown.iter().zip(current).all(|(&one, &other)| one.abs_diff(other) < one.min(other))
}

/// Whether the confirmation of the first also holds for the second.
pub fn are_same(shown: &Effects, current: &Effects) -> bool {
    let (shown_effects, shown_numbers) = to_confirm(shown);
    let (current_effects, current_numbers) = to_confirm(current);
    shown_effects == current_effects && are_close(&shown_numbers, &current_numbers)
}

/// One line for each effect and each warning.
pub fn lines(effects: &Effects) -> Vec<String> {
    let warnings = effects.warnings.iter().map(|text| format!("Warning: {text}"));
    effect_lines(effects).into_iter().chain(warnings).collect()
}

/// The lines of the effects that need consent.
pub fn danger_lines(effects: &Effects) -> Vec<String> {
    let dangers = effects.effects.iter().filter(|effect| effect.needs_consent).cloned();
    effect_lines(&Effects { effects: dangers.collect(), ..Effects::default() })
}

pub fn effect_lines(effects: &Effects) -> Vec<String> {
    let more = effects
        .incomplete
        .then(|| "More effects are not shown: make a smaller change to see all of them".to_owned());
    effects.effects.iter().map(line).chain(more).collect()
}

fn line(effect: &Effect) -> String {
    let Effect { name, project, .. } = effect;
    let scope = if project.is_empty() { String::new() } else { format!(" on project {project}") };
    let roles = effect.roles.join(", ");
    let principals = effect.principals.join(", ");
    let incidents = format!("{} incidents", effect.severity);
    let incidents = incidents.trim_start();
    let name = if name.is_empty() { "without a name" } else { name };

    let what = match effect.kind() {
        EffectKind::RolesBegin => format!("Policy {name} grants {roles}{scope} to {principals} in"),
        EffectKind::RolesEnd if effect.name.is_empty() => format!("A policy lost in a restore no longer grants {roles}{scope} to {principals} in"),
        EffectKind::RolesEnd => format!("Policy {name} withdraws {roles}{scope} from {principals} in"),
        EffectKind::MaintenanceBegins => format!("Silence {name} covers"),
        EffectKind::MaintenanceEnds => format!("Silence {name} no longer covers"),
        EffectKind::MaintenanceShortens => format!("Silence {name} ends earlier for"),
        EffectKind::NewerPoliciesEnd => "Muster's policies replace any that a restore has lost, which can bring back removed roles, in".to_owned(),
        EffectKind::NewerPoliciesStay => "Until the restored policies are confirmed, an agent with newer ones changes no roles in".to_owned(),
        EffectKind::RoutingBegins => format!("Receiver {name} gets the {incidents} of"),
        EffectKind::RoutingEnds => format!("Receiver {name} gets no new {incidents} of"),
        EffectKind::IncidentsBegin => format!("If the problem lasts, new {name} incidents open for"),
        EffectKind::IncidentsEnd => format!("Open {name} incidents end although the problem persists, for"),
        EffectKind::RolesStay => format!("{principals} keeps {roles}{scope}, which was granted manually (to revoke it, first \
             set policy {name} with --take-over), in"),
        EffectKind::RolesMayEnd => format!("Policy {name} no longer grants {roles}{scope} to {principals}. Any identical manual \
             grant remains; the agent has not reported whether one exists in"),
        EffectKind::SimilarTier => format!("Only the tier production makes a loss critical, not the tier {name} of"),
        EffectKind::OwnRolesEnd => return format!("You ({name}) lose {roles} at Muster, which only another administrator can give back"),
        EffectKind::ClientLoginsEnd if effect.clusters == 0 => return format!("Logins at Muster fail, because they need the client {name} as it is"),
        EffectKind::ClientLoginsEnd => format!("Logins fail, because they need the client {name} as it is, in"),
        EffectKind::ConnectorLoginsEnd => return format!("Users without another account than at the connector {name} lose their access, such as {principals}"),
        EffectKind::LastAdministratorEnds => return format!("No person can administer Muster any more, as {principals} could"),
        EffectKind::ConnectorFails => return format!("The connector {name} works now, but would fail: {}", effect.reason),
        EffectKind::Unspecified => format!("{name} affects"),
    };
    let clusters = clusters_text(effect.clusters, &effect.ids, 0);
    if effect.kept > 0 {
        let kept = clusters_text(effect.kept, &effect.kept_ids, 0);
        return match effect.kind() {
            EffectKind::MaintenanceBegins | EffectKind::RoutingBegins => {
                let total = effect.clusters + effect.kept;
                format!("{what} {total} clusters. It gains {clusters}. It keeps {kept}")
            }
            _ => format!("{what} {clusters}. It keeps {kept}"),
        };
    }
    match effect.unmanaged {
        0 => format!("{what} {clusters}"),
        unmanaged => format!("{what} {clusters} ({unmanaged} not managed, where it has no effect)"),
    }
}

/// Such as `12 clusters: a, b, … and 2 more (1 not managed)`.
pub fn clusters_text(total: u64, ids: &[String], unmanaged: u64) -> String {
    let shown = ids.get(..IDS_MAX).unwrap_or(ids);
    let names = match total.saturating_sub(saturating_cast::<u64>(shown.len())) {
        _ if shown.is_empty() => String::new(),
        0 => format!(": {}", shown.join(", ")),
        more => format!(": {} and {more} more", shown.join(", ")),
    };
    let noun = if total == 1 { "cluster" } else { "clusters" };
    match unmanaged {
        0 => format!("{total} {noun}{names}"),
        _ => format!("{total} {noun}{names} ({unmanaged} not managed)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incidents_that_are_too_many_to_name_may_change_before_a_confirmation() {
        let of = |kind: EffectKind, clusters: u32| {
            let mut sum = EffectSum::default();
            for id in 0..clusters {
                sum.add(Effect {
                    kind: kind.into(),
                    clusters: 1,
                    ids: vec![id.to_string()],
                    ..Effect::default()
                });
            }
            sum.into_effects()
        };
        for (kind, one, other, is_same) in [
            (EffectKind::IncidentsEnd, 16, 17, true),
            (EffectKind::IncidentsEnd, 11, 21, true),
            (EffectKind::IncidentsEnd, 11, 22, false),
            (EffectKind::IncidentsEnd, 10, 11, false),
            (EffectKind::IncidentsEnd, 2, 3, false),
            (EffectKind::RolesBegin, 11, 12, false),
        ] {
            assert_eq!(are_same(&of(kind, one), &of(kind, other)), is_same, "{one} {other}");
            assert_eq!(are_same(&of(kind, other), &of(kind, one)), is_same, "{other} {one}");
        }
    }
}
