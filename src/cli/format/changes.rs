//! The old and new values of settings.

use super::table::{or_dash, properties};

/// The names and values of an object's settings, always in the same order. A value may be empty.
pub(crate) type Settings = Vec<(&'static str, String)>;

/// One line for each setting that differs, such as `tier: test -> production`.
pub(crate) fn changes(old: &Settings, new: &Settings) -> String {
    let differences = old.iter().zip(new).filter(|(old, new)| old != new);
    let lines = differences
        .map(|((name, old), (_, new))| (*name, format!("{} -> {}", or_dash(old), or_dash(new))));
    properties(&lines.collect::<Vec<_>>())
}

/// The settings that had a value and lose it, such as `selector (team=data)`. Empty if there are none.
pub(crate) fn dropped(old: &Settings, new: &Settings) -> String {
    let lost = old.iter().zip(new).filter(|((_, old), (_, new))| !old.is_empty() && new.is_empty());
    lost.map(|((name, old), _)| format!("{name} ({old})")).collect::<Vec<_>>().join(", ")
}
