//! The section `clusters`.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{AgentReport, Label};
use muster_proto::v1::{ClusterFilter, IntervalSource, ListRequest, SetAttributesRequest};
use muster_state::fleet::attributes::check_report;
use muster_state::limits;
use muster_state::selector::REGION;
use muster_views::cluster::Cluster as Registered;
use muster_views::cluster_csv::REPORTED_COLUMN;
use prost::Message as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Context, Kind, Target, is_default};
use crate::apply::duration::Duration;
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::{EntryProblem, Problems, SourceLocation};
use crate::apply::request::Request;
use crate::client::connect::Server;

/// The IDs of more clusters could exceed the size limit of a request, so the whole fleet is read instead.
const FILTER_BYTES_MAX: usize = 16 << 10;

/// Attributes of a registered cluster. Those that are absent stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::apply) struct Cluster {
    /// Empty: none.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) region: Option<String>,
    /// Empty: none. An outage is critical in the tier `production`, and without a tier.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) tier: Option<String>,
    /// `null` removes a label. Other labels stay, except with `--prune`.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) labels: Option<BTreeMap<String, Option<String>>>,
    /// Expected time between two heartbeats; 0: learned from the heartbeats.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) interval: Option<Duration>,
    /// Open no incidents for its problems. Without `mute_reason`, an existing muting stays as it is.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) muted: Option<bool>,
    /// With `muted`: a reason for other operators. The muting has no end.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::apply) mute_reason: Option<String>,
    /// Only from CSV: the keys of the region and of the labels whose values the agent has reported.
    #[serde(skip)]
    pub(in crate::apply) reported: Vec<String>,
}

/// What happens to the stored labels that the `labels` of an entry do not list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnlistedLabels {
    Keep,
    Remove,
}

impl Kind for Cluster {
    const SECTION: &'static str = "clusters";
    const NOUN: &'static str = "cluster";
    const COUNT_MAX: usize = limits::CLUSTERS_MAX;
    const IS_OWNED_BY_FILES: bool = false;

    type Stored = Registered;

    async fn list(server: &Server) -> Result<BTreeMap<String, Registered>, Status> {
        Box::pin(list_matching(server, None)).await
    }

    async fn list_for(
        server: &Server,
        entries: &BTreeMap<String, (Cluster, SourceLocation)>,
    ) -> Result<BTreeMap<String, Registered>, Status> {
        let filter =
            ClusterFilter { ids: entries.keys().cloned().collect(), ..ClusterFilter::default() };
        if filter.encoded_len() > FILTER_BYTES_MAX {
            return Box::pin(list_matching(server, None)).await;
        }

        let mut named = Box::pin(list_matching(server, Some(filter))).await?;
        // Only a filter with its ID returns it.
        named.retain(|_, cluster| !cluster.is_own_registration());

        // `check_together` counts the regions and tiers of the whole fleet.
        let moves_cluster = entries.iter().any(|(id, (entry, _))| {
            named.get(id).is_some_and(|stored| entry.changes_region_or_tier(stored))
        });
        if moves_cluster { Box::pin(list_matching(server, None)).await } else { Ok(named) }
    }

    /// Without what the agent reports, and without a muting that ends by itself.
    fn exported(stored: &Registered) -> Cluster {
        let labels = stored.labels.iter().filter(|(key, _)| !stored.reported_labels.contains(key));
        let labels = labels.map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        let is_muted = stored.muted && stored.muted_until.is_none();
        let has_interval = stored.interval_source == IntervalSource::Configured;
        let interval = stored.interval.filter(|_| has_interval).and_then(|it| it.try_into().ok());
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

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, Registered>,
    ) -> Result<Outcome, EntryProblem> {
        let Some(stored) = target.stored else {
            return Ok(Outcome::Missed("it is not registered: enroll it first".to_owned()));
        };
        let has_mute_reason = self.mute_reason.as_ref().is_some_and(|reason| !reason.is_empty());
        if has_mute_reason && self.muted != Some(true) {
            return Err(EntryProblem::new("mute_reason", "it needs muted: true"));
        }

        let mut old = Cluster::exported(stored);
        if stored.muted
            && let Some(until) = stored.muted_until
        {
            old.muted = Some(true);
            old.mute_reason = Some(format!("(until {until})"));
        }
        let unlisted = if context.prunes { UnlistedLabels::Remove } else { UnlistedLabels::Keep };
        let own = self.without_reported(stored)?;
        let new = own.merged(&old, unlisted);

        if new.labels.as_ref().is_some_and(|labels| labels.len() > limits::LABELS_MAX) {
            let text = format!("a cluster can have at most {}", limits::LABELS_MAX);
            return Err(EntryProblem::new("labels", text));
        }
        let mut removed = self.labels.iter().flatten().filter(|(_, value)| value.is_none());
        removed.try_for_each(|(key, _)| check_label(key, ""))?;
        let request = new.request(&old);
        request.set_labels.iter().try_for_each(|(key, value)| check_label(key, value))?;

        let notes = adoption_notes(stored, &request);
        let prunes = new != own.merged(&old, UnlistedLabels::Keep);
        let change = Change::new(Request::SetAttributes(request)).compare(Some(&old), &new);
        Ok(Outcome::Change(Change { notes, prunes, ..change }))
    }

    fn check_together(
        entries: &BTreeMap<String, (Cluster, SourceLocation)>,
        stored: &BTreeMap<String, Registered>,
        problems: &mut Problems,
    ) {
        let others = stored.iter().filter(|(id, _)| !entries.contains_key(*id));
        let mut groups: BTreeSet<_> =
            others.map(|(_, cluster)| (&cluster.region, &cluster.tier)).collect();
        let existing: BTreeSet<_> =
            stored.values().map(|cluster| (&cluster.region, &cluster.tier)).collect();

        let mut last_new = None;
        for (id, (entry, location)) in entries {
            let Some(old) = stored.get(id) else { continue };
            let region = entry.region.as_ref().unwrap_or(&old.region);
            let group = (region, entry.tier.as_ref().unwrap_or(&old.tier));
            if groups.insert(group) && !existing.contains(&group) {
                last_new = Some((id, location));
            }
        }

        let count = groups.len();
        let limit = limits::REGION_TIERS_MAX;
        if count > limit
            && let Some((id, location)) = last_new
        {
            let text = format!(
                "there would be {count} combinations of region and tier, but the limit is {limit}"
            );
            problems.add_at(location, &Cluster::title(id), &EntryProblem::new("", text));
        }
    }

    async fn prune(_: &Context<'_>, _: &str, _: &Registered) -> Result<Outcome, Status> {
        Ok(Outcome::Skip("only muster cluster delete removes a cluster".to_owned()))
    }

    fn is_blank(&self) -> bool {
        is_default(self)
    }
}

impl Cluster {
    /// Leaves out the values that a list has copied from the agent, because policies would match them.
    fn without_reported(&self, stored: &Registered) -> Result<Cluster, EntryProblem> {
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

    fn changes_region_or_tier(&self, stored: &Registered) -> bool {
        self.region.as_ref().is_some_and(|region| *region != stored.region)
            || self.tier.as_ref().is_some_and(|tier| *tier != stored.tier)
    }

    /// The attributes after the change, in the form of an export.
    fn merged(&self, old: &Cluster, unlisted: UnlistedLabels) -> Cluster {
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
    fn request(&self, old: &Cluster) -> SetAttributesRequest {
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

async fn list_matching(
    server: &Server,
    filter: Option<ClusterFilter>,
) -> Result<BTreeMap<String, Registered>, Status> {
    let mut all = BTreeMap::new();
    let mut request = ListRequest { filter, ..ListRequest::default() };
    loop {
        let page = server.call(server.fleet().list(request.clone())).await?;
        all.extend(
            Registered::all(page.clusters).into_iter().map(|cluster| (cluster.id.clone(), cluster)),
        );
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

/// Names the labels that the request sets to the value which the agent has reported.
fn adoption_notes(stored: &Registered, request: &SetAttributesRequest) -> Vec<String> {
    let mut notes = Vec::new();
    for key in &stored.reported_labels {
        if request.set_labels.get(key) == stored.labels.get(key) {
            notes.push(format!(
                "only the agent has reported the label {key} so far; policies will use it"
            ));
        }
    }
    notes
}

/// The server's error would not say which label it is.
fn check_label(key: &str, value: &str) -> Result<(), EntryProblem> {
    let labels = vec![Label { key: key.to_owned(), value: value.to_owned() }];
    check_report(&AgentReport { labels, ..AgentReport::default() }).map_err(|rejection| {
        EntryProblem::new(&format!("labels.{key}"), rejection.subject.trim_start_matches("label: "))
    })
}

fn if_set<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::apply::problem::Source;

    #[test]
    fn too_many_regions_are_found_before_the_first_change() {
        let source = Rc::new(Source { name: "f".to_owned(), directory: <_>::default() });
        let ids = || (0..=limits::REGION_TIERS_MAX).map(|number| format!("{number:04}"));
        let stored = ids().map(|id| (id, Registered::default())).collect();
        let check = |region: fn(&str) -> &str| {
            let entries = ids().map(|id| {
                let entry = Cluster { region: Some(region(&id).to_owned()), ..Cluster::default() };
                (id, (entry, SourceLocation::new(&source, 7)))
            });
            let mut problems = Problems::default();
            Cluster::check_together(&entries.collect(), &stored, &mut problems);
            problems.into_result()
        };
        check(|id| id.max("0001")).unwrap();
        let text = format!("{:?}", check(|id| id).unwrap_err());
        assert!(text.contains("f:7: cluster 0500: there would be 501 combinations"), "{text}");
    }
}
