//! The section `clusters`.

use std::collections::BTreeMap;

use muster_proto::v1::{IntervalSource, SetAttributesRequest};
use muster_state::selector::REGION;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Duration, EntryProblem, Kind, is_default};
use crate::cluster::Cluster as Registered;
use crate::cluster_csv::REPORTED_COLUMN;

/// Attributes of a registered cluster. Those that are absent stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// Empty: none.
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    /// Empty: none. An outage is critical in the tier `production`, and without a tier.
    #[serde(skip_serializing_if = "is_default")]
    pub tier: Option<String>,
    /// `null` removes a label. Other labels stay, except with `--prune`.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Option<BTreeMap<String, Option<String>>>,
    /// Expected time between two heartbeats; 0: learned from the heartbeats.
    #[serde(skip_serializing_if = "is_default")]
    pub interval: Option<Duration>,
    /// Open no incidents for its problems. Without `mute_reason`, an existing muting stays as it is.
    #[serde(skip_serializing_if = "is_default")]
    pub muted: Option<bool>,
    /// With `muted`: a reason for other operators. The muting has no end.
    #[serde(skip_serializing_if = "is_default")]
    pub mute_reason: Option<String>,
    /// Only from CSV: the keys of the region and of the labels whose values the agent has reported.
    #[serde(skip)]
    pub reported: Vec<String>,
}

/// What happens to the stored labels that the `labels` of an entry do not list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UnlistedLabels {
    Keep,
    Remove,
}

impl Kind for Cluster {
    const SECTION: &'static str = "clusters";
    const NOUN: &'static str = "cluster";
}

impl Cluster {
    /// Without what the agent reports, and without a muting that ends by itself.
    pub fn of(stored: &Registered) -> Cluster {
        let labels = stored.labels.iter().filter(|(key, _)| !stored.reported_labels.contains(key));
        let labels = labels.map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        let is_muted = stored.muted && stored.muted_until.is_none();
        let has_interval = stored.interval_source == IntervalSource::Configured;
        let interval =
            if has_interval { stored.interval.and_then(|it| it.try_into().ok()) } else { None };
        Cluster {
            region: if stored.region_reported { None } else { if_set(stored.region.clone()) },
            tier: if_set(stored.tier.clone()),
            labels: if_set(labels),
            interval: Duration::from_message(interval),
            muted: if_set(is_muted),
            mute_reason: if is_muted { if_set(stored.mute_reason.clone()) } else { None },
            reported: Vec::new(),
        }
    }

    /// Leaves out the values that a list has copied from the agent, because policies would match them.
    pub fn without_reported(&self, stored: &Registered) -> Result<Cluster, EntryProblem> {
        let mut own = self.clone();
        for key in &self.reported {
            if key == REGION {
                check_unchanged(key, self.region.as_ref(), Some(&stored.region))?;
                if stored.region_reported {
                    own.region = None;
                }
            } else if let Some(labels) = &mut own.labels {
                let given = labels.get(key).and_then(Option::as_ref);
                check_unchanged(key, given, stored.labels.get(key))?;
                if stored.reported_labels.contains(key) {
                    labels.remove(key);
                }
            }
        }
        Ok(own)
    }

    /// The attributes after the change, in the form of an export.
    #[must_use]
    pub fn merged(&self, old: &Cluster, unlisted: UnlistedLabels) -> Cluster {
        let keeps_others = unlisted == UnlistedLabels::Keep || self.labels.is_none();
        let kept_labels = if keeps_others { old.labels.clone() } else { None };
        let mut labels = kept_labels.unwrap_or_default();
        labels.extend(self.labels.clone().unwrap_or_default());
        labels.retain(|_, value| value.is_some());

        let keeps_muting =
            self.muted.is_none() || (self.muted == old.muted && self.mute_reason.is_none());
        let muting = if keeps_muting { old } else { self };
        Cluster {
            region: self.region.as_ref().or(old.region.as_ref()).cloned().and_then(if_set),
            tier: self.tier.as_ref().or(old.tier.as_ref()).cloned().and_then(if_set),
            labels: if_set(labels),
            interval: self.interval.or(old.interval).and_then(if_set),
            muted: muting.muted.and_then(if_set),
            mute_reason: muting.mute_reason.clone().and_then(if_set),
            reported: Vec::new(),
        }
    }

    /// Sets only what differs from `old`.
    pub fn request(&self, old: &Cluster) -> SetAttributesRequest {
        let labels = self.labels.clone().unwrap_or_default();
        let old_labels = old.labels.clone().unwrap_or_default();
        let set = labels.iter().filter(|(key, value)| old_labels.get(*key) != Some(*value));
        let removed = old_labels.keys().filter(|key| !labels.contains_key(*key));
        let changes_muting = (self.muted, &self.mute_reason) != (old.muted, &old.mute_reason);
        let interval = self.interval.unwrap_or_default().to_message();

        SetAttributesRequest {
            region: (self.region != old.region).then(|| self.region.clone().unwrap_or_default()),
            tier: (self.tier != old.tier).then(|| self.tier.clone().unwrap_or_default()),
            set_labels: set
                .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
                .collect(),
            remove_labels: removed.cloned().collect(),
            interval: if self.interval == old.interval { None } else { interval },
            muted: changes_muting.then_some(self.muted == Some(true)),
            mute_reason: if changes_muting {
                self.mute_reason.clone().unwrap_or_default()
            } else {
                String::new()
            },
            ..SetAttributesRequest::default()
        }
    }
}

/// An edit of a reported value looks the same as a value that the agent has withdrawn since the list.
fn check_unchanged(
    key: &str,
    given: Option<&String>,
    stored: Option<&String>,
) -> Result<(), EntryProblem> {
    if given.is_none_or(String::is_empty) || given == stored {
        return Ok(());
    }
    let text = format!(
        "{key} is marked as the agent's, but the cluster has another value: to set it yourself, \
         remove {key} from the column {REPORTED_COLUMN}"
    );
    Err(EntryProblem::new("", text))
}

fn if_set<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}
