//! The pages, each with its actions, and the parts that several of them show.

pub(super) mod access;
pub(super) mod audit;
mod availability_bar;
pub(super) mod availability_report;
mod availability_totals;
pub(super) mod backups;
pub(super) mod checklist;
pub(super) mod cluster;
pub(super) mod cluster_actions;
mod cluster_condition;
pub(super) mod clusters;
pub(super) mod events;
mod first_steps;
mod fleet_map;
pub(super) mod identity;
pub(super) mod incidents;
pub(super) mod license;
pub(super) mod management;
pub(super) mod notifications;
pub(super) mod overview;
pub(super) mod own_clusters;
pub(super) mod receiver_form;
pub(super) mod receiver_pause;
pub(super) mod replicas;
mod section;
pub(super) mod sessions;
pub(super) mod silence_actions;
pub(super) mod silence_form;
pub(super) mod silence_schedule;
pub(super) mod silences;
mod status_card;
pub(super) mod tokens;

use super::text::Tone;

/// Rows of a table on one page.
const PAGE_SIZE: u32 = 50;

/// A link that selects a part of a list.
pub(super) struct Tab {
    pub(super) name: &'static str,
    pub(super) url: String,
    /// Empty if it is not known.
    pub(super) count: String,
    pub(super) is_current: bool,
}

/// An option of a filter.
struct Choice {
    value: String,
    is_chosen: bool,
}

/// `values` and the chosen one, in order and without duplicates.
fn choices(values: impl Iterator<Item = String>, chosen: &str) -> Vec<Choice> {
    let values: std::collections::BTreeSet<String> = values.chain([chosen.to_owned()]).collect();
    let values = values.into_iter().filter(|value| !value.is_empty());
    values.map(|value| Choice { is_chosen: value == chosen, value }).collect()
}

/// A button in a row or below a form.
struct Link {
    text: &'static str,
    url: String,
}

struct Banner {
    tone: Tone,
    text: String,
}
