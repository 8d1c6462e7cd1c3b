//! Tells the author of a change that the next `muster apply` undoes it.

use muster_proto::v1::{Warning, WarningKind};
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::fleet::silence::Silence;
use muster_views::configuration::{Client, Cluster, Connector, Kind, Receiver, RoleBinding};

use crate::plan_warnings::about;

pub(crate) const RESTORED_BY_APPLY: &str = "the next muster apply restores it";

pub(crate) fn warning_if_declared<K: Kind>(state: &State, name: &str) -> Option<Warning> {
    K::is_declared(state, name).then(|| warning(K::NOUN, name))
}

fn warning(noun: &str, name: &str) -> Warning {
    let text = format!("a file declares the {noun} {name}, so {RESTORED_BY_APPLY}");
    about(WarningKind::DeclaredInFile, noun, name, text)
}

/// One warning for each declared entry that differs between the states.
pub(crate) fn changed(before: &State, after: &State) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for old in before.management().policies().iter().map(|it| &it.definition) {
        let new = after.management().policies().get(&old.name);
        if old.is_declared && new.is_none_or(|new| new.definition != *old) {
            warnings.push(warning("policy", &old.name));
        }
    }
    for old in before.monitoring().planned_silences().iter().map(|it| &it.silence) {
        let new = after.monitoring().planned_silences().get(&old.name);
        // The end of one occurrence leaves the schedule as it is.
        let is_kept =
            |new: &Silence| new == old || (new.recurs() && new.is_waiting() != old.is_waiting());
        if old.is_declared && !new.is_some_and(|new| is_kept(&new.silence)) {
            warnings.push(warning("silence", &old.name));
        }
    }

    let others = before.management().declared().iter().filter_map(|key| key.split_once(':'));
    let others = others.filter(|(noun, name)| differs(before, after, noun, name));
    warnings.extend(others.map(|(noun, name)| warning(noun, name)));
    warnings
}

fn differs(before: &State, after: &State, noun: &str, name: &str) -> bool {
    let states = [before, after];
    match noun {
        Cluster::NOUN => {
            let [old, new] = states.map(|state| {
                let all = state.fleet().get(name)?.attributes.as_ref()?;
                Some((&all.region, &all.tier, &all.labels, all.interval_ms))
            });
            old != new
        }
        Receiver::NOUN => {
            let [old, new] = states.map(|state| state.receivers().get(name).map(|it| &it.settings));
            old != new
        }
        RoleBinding::NOUN => {
            let [old, new] =
                states.map(|state| state.auth().bindings().get(&Resource::Cluster)?.get(name));
            old != new
        }
        Connector::NOUN => {
            before.identity().connectors().get(name) != after.identity().connectors().get(name)
        }
        Client::NOUN => {
            before.identity().clients().get(name) != after.identity().clients().get(name)
        }
        _ => false,
    }
}
