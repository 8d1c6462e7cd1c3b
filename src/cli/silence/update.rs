//! `muster silence update`, which changes only what is given.
//!
//! The server stores a silence in one of three ways: as a window, as the maintenance of single clusters
//! that has started at once, or as the attribute `muted` of a cluster.

use std::collections::BTreeMap;

use clap::Args;
use muster_proto::v1::{
    ClusterFilter, FleetCluster, MaintenanceWindow, SetAttributesRequest, SummaryResponse,
};
use muster_views::shell::quote;
use prost_types::Timestamp;

use super::create::Settings;
use super::end::end_for_clusters;
use super::format::settings;
use super::{fetch_summary, find_muted, matching, names, window};
use crate::arguments::list_edit::{CLUSTERS, ClusterEdit};
use crate::client::connect::{Invocation, Server};
use crate::cluster::no_match;
use crate::cluster::update::show_changes;
use crate::format::changes::changes;
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
#[command(mut_arg("ids", |ids| ids.conflicts_with_all(["add_cluster", "remove_cluster"])))]
pub(crate) struct Update {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    clusters: ClusterEdit,
    /// Remove the schedule, and keep only the current or next occurrence.
    #[arg(long, conflicts_with = "schedule")]
    no_schedule: bool,
}

impl Update {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.settings.options.remote.connect_for_plan(invocation).await?;
        let name = self.settings.name().unwrap_or_default().to_owned();
        let summary = fetch_summary(&server).await?;
        let now = summary.time.unwrap_or_default();

        let is_named = |it: &&MaintenanceWindow| it.name == name && !name.is_empty();
        let single: Vec<_> = summary.cluster_maintenance.iter().filter(is_named).collect();
        let mut window = summary.maintenance.iter().find(is_named);
        // Both kinds can have the same name, and storing the window ends the other one.
        if let Some(stored) = window
            && !single.is_empty()
        {
            if stored.waiting && self.needs_no_window() && !self.no_schedule {
                output::write_stderr_line(
                    "note: this changes the active silence, not the planned one of the same name",
                );
                window = None;
            } else {
                self.settings.options.ask_or_warn(
                    "this also ends the active silence of single clusters that has the same name",
                )?;
            }
        }

        self.settings
            .times
            .use_zones(&invocation.environment, window.map_or("", |it| &it.time_zone));
        for warning in self.settings.times.utc_date_warnings(now) {
            self.settings.options.ask_or_warn(&warning)?;
        }

        if let Some(window) = window {
            return self.change_window(&server, window, now).await;
        }
        if !single.is_empty() {
            return self.change_single_clusters(&server, &single, now).await;
        }
        if let Some(cluster) = find_muted(&server, &name).await?
            && self.needs_no_window()
            && !self.clusters.is_given()
        {
            return self.change_muted(&server, cluster, now).await;
        }

        self.check_creation(&server, &name, &summary).await?;
        self.settings.create(&server, invocation).await
    }

    /// Only a window can have a later start, a schedule or a selector.
    fn needs_no_window(&self) -> bool {
        !self.settings.times.is_planned() && self.settings.selection.selector("").is_none()
    }

    async fn change_window(
        &self,
        server: &Server,
        stored: &MaintenanceWindow,
        now: Timestamp,
    ) -> Result<(), Failure> {
        let Settings { times, selection, reason, options, .. } = &self.settings;
        let mut window = stored.clone();
        window.reason = reason.clone().unwrap_or(window.reason);
        if let Some(selector) = selection.selector(&stored.selector) {
            no_match::warn_of_selector(server, &selector).await;
            (window.selector, window.clusters) = (selector, Vec::new());
        } else if !self.settings.ids().is_empty() {
            (window.selector, window.clusters) = (String::new(), self.settings.ids());
        }
        if let Some(warning) = CLUSTERS.replacement_warning(&stored.clusters, &window.clusters) {
            options.ask_or_warn(&warning)?;
        }
        window.clusters = self.clusters.apply_to_ids(&window.clusters)?;
        if self.no_schedule {
            (window.schedule, window.duration) = (String::new(), None);
        }

        let make_request = |now| times.changed_window(window.clone(), now);
        let request = make_request(now)?;
        let new = MaintenanceWindow {
            start: request.start_at.or(stored.start.filter(|_| !stored.waiting)),
            ..request.window.unwrap_or_default()
        };
        self.show(stored, &new);
        window::store(server, options, times.local_zone(), make_request).await
    }

    fn show(&self, old: &MaintenanceWindow, new: &MaintenanceWindow) {
        let zone = self.settings.times.local_zone();
        let lines = changes(&settings(old, zone), &settings(new, zone));
        output::write_stderr(if lines.is_empty() { "no setting changes\n" } else { &lines });
    }

    /// Each entry of `stored` is one cluster. Their ends and reasons may differ.
    async fn change_single_clusters(
        &self,
        server: &Server,
        stored: &[&MaintenanceWindow],
        now: Timestamp,
    ) -> Result<(), Failure> {
        let Settings { times, reason, options, .. } = &self.settings;
        let Some(first) = stored.first() else { return Ok(()) };
        let all_ids: Vec<String> = stored.iter().flat_map(|it| it.clusters.clone()).collect();
        if !self.needs_no_window() {
            // A window of the same name takes the place of all entries, and must shorten none.
            let last =
                stored.iter().max_by_key(|it| it.end.map(|end| end.seconds)).unwrap_or(first);
            if !times.has_end() && stored.iter().any(|it| it.end != last.end) {
                options.ask_or_warn(
                    "the clusters have different ends, and all get the longest silence",
                )?;
            }
            let merged = MaintenanceWindow { clusters: all_ids, ..(*last).clone() };
            return self.change_window(server, &merged, now).await;
        }

        let new_ids = self.clusters.apply_to_ids(&all_ids)?;
        let mut changed_ids = self.settings.ids();
        if changed_ids.is_empty() {
            changed_ids.clone_from(&new_ids);
        }
        if self.clusters.is_given() && !times.has_end() && reason.is_none() {
            changed_ids.retain(|id| !all_ids.contains(id));
        }

        let mut groups = BTreeMap::<_, (&MaintenanceWindow, Vec<String>)>::new();
        for id in changed_ids {
            let old = stored.iter().find(|it| it.clusters.contains(&id)).unwrap_or(first);
            let key = (old.end.map(|end| end.seconds), &old.reason);
            groups.entry(key).or_insert((old, Vec::new())).1.push(id);
        }

        for (old, ids) in groups.into_values() {
            let end = times.given_end(now, now)?.or(old.end);
            let reason = reason.clone().unwrap_or_else(|| old.reason.clone());
            let whole = MaintenanceWindow { clusters: all_ids.clone(), ..old.clone() };
            let mut new = MaintenanceWindow { end, reason: reason.clone(), ..whole.clone() };
            new.clusters.extend(ids.iter().filter(|id| !all_ids.contains(id)).cloned());
            self.show(&whole, &new);
            let request = SetAttributesRequest {
                filter: Some(ClusterFilter { ids, ..ClusterFilter::default() }),
                maintenance_until: end,
                maintenance_name: old.name.clone(),
                maintenance_reason: reason,
                ..SetAttributesRequest::default()
            };
            // The request is made again after a question, during which somebody may have changed the silence.
            let if_unchanged = async || {
                if !fetch_summary(server).await?.cluster_maintenance.contains(old) {
                    return Err(Failure::new(
                        "somebody else has changed or ended the silence meanwhile",
                    )
                    .hint("repeat the command"));
                }
                Ok(request.clone())
            };
            options.change(server, if_unchanged).await?;
        }

        let removed: Vec<String> = all_ids.into_iter().filter(|id| !new_ids.contains(id)).collect();
        if removed.is_empty() {
            return Ok(());
        }
        end_for_clusters(server, removed, options).await
    }

    async fn change_muted(
        &self,
        server: &Server,
        cluster: FleetCluster,
        now: Timestamp,
    ) -> Result<(), Failure> {
        let Settings { times, reason, options, .. } = &self.settings;
        let request = SetAttributesRequest {
            filter: Some(ClusterFilter { ids: vec![cluster.id], ..ClusterFilter::default() }),
            muted: Some(true),
            muted_until: times.given_end(now, now)?.or(cluster.muted_until),
            mute_reason: reason.clone().unwrap_or(cluster.mute_reason),
            ..SetAttributesRequest::default()
        };
        show_changes(server, &request, times.local_zone()).await;
        options.change(server, async || Ok(request.clone())).await
    }

    /// Scripts may create a silence with `update`. That is refused if they must have meant an existing one.
    async fn check_creation(
        &self,
        server: &Server,
        name: &str,
        summary: &SummaryResponse,
    ) -> Result<(), Failure> {
        let unknown = || Failure::new(format!("there is no silence {name:?}"));
        let is_cluster = async |selector: &str| {
            let filter = ClusterFilter {
                ids: vec![name.to_owned()],
                selector: selector.to_owned(),
                ..<_>::default()
            };
            matching(server, filter).await.map(|(found, _)| found.clusters > 0)
        };

        for window in summary
            .maintenance
            .iter()
            .filter(|window| window.waiting && !self.settings.times.is_planned())
        {
            let is_listed = window.clusters.iter().any(|id| id == name);
            if is_listed || (window.clusters.is_empty() && is_cluster(&window.selector).await?) {
                return Err(unknown()
                    .cause(format!(
                        "that is a cluster, which the planned silence {:?} covers",
                        window.name
                    ))
                    .hint(format!(
                        "to change that one: muster silence update {} …",
                        quote(&window.name)
                    ))
                    .hint(format!(
                        "to silence the cluster now: muster silence create {} --for DURATION",
                        quote(name)
                    ))
                    .exit(Exit::Usage));
            }
        }

        let has_clusters = !self.settings.ids().is_empty()
            || self.settings.selection.selector("").is_some()
            || is_cluster("").await?;
        if !has_clusters || !self.settings.times.has_end() || self.clusters.is_given() {
            return Err(no_match::unknown_name(unknown(), "silence", name, names(summary))
                .exit(Exit::Usage));
        }
        let only =
            names(summary).next().filter(|first| names(summary).all(|other| other == *first));
        let similar = no_match::closest(name, names(summary)).map(|it| format!(" beside {it:?}"));
        let similar = similar.or_else(|| only.map(|it| format!(" beside {it:?}")));
        self.settings.options.ask_or_warn(&format!(
            "there is no silence {name:?}, so this creates one{}",
            similar.unwrap_or_default()
        ))
    }
}
