//! `muster silence update`, which changes only what is given.

use clap::Args;
use muster_proto::v1::{MaintenanceWindow, SetSilenceRequest};
use muster_views::silences::message::{from_message, log_time, to_edit, to_message};
use prost_types::Timestamp;

use super::create::Settings;
use super::{fetch, unknown_silence};
use crate::arguments::list_edit::ClusterEdit;
use crate::client::connect::Invocation;
use crate::cluster::ids::split_ids;
use crate::cluster::no_match;
use crate::output::{Exit, Failure};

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
    /// Change the silence of this colleague, as `muster silence list` names them, instead of your own.
    #[arg(long, value_name = "PRINCIPAL")]
    author: Option<String>,
}

impl Update {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.settings.options.remote.connect_for_plan(invocation).await?;
        split_ids(&server, &mut self.settings.cluster).await;
        self.clusters.split_ids(&server).await;
        let Some(name) = self.settings.name.clone() else {
            return Err(Failure::new("the name of the silence is missing")
                .hint("muster silence list")
                .exit(Exit::Usage));
        };
        let listed = fetch(&server, &name).await?;
        let now = listed.time.unwrap_or_default();

        // The stored silence determines what times and selectors mean.
        let named: Vec<_> =
            listed.silences.iter().map(from_message).filter(|it| it.shown_name() == name).collect();
        let given = self.request(None, now);
        let meant = to_edit(&given).ok().and_then(|edit| edit.meant(&named, &listed.caller).ok());
        let Some(stored) =
            meant.unwrap_or_default().first().map(|it| to_message(it, log_time(now)))
        else {
            return Err(unknown_silence(&server, &name).await);
        };

        self.settings.times.use_zones(&invocation.environment, Some(&stored));
        let request = self.request(Some(&stored), now);
        if let Some(selector) = &request.selector {
            no_match::warn_of_selector(&server, selector).await;
        }
        Box::pin(self.settings.store(&server, request)).await
    }

    fn request(&self, stored: Option<&MaintenanceWindow>, now: Timestamp) -> SetSilenceRequest {
        let mut request = self.settings.request(stored, now);
        request.update = true;
        request.author = self.author.clone().unwrap_or_default();
        request.add_clusters.clone_from(&self.clusters.add_cluster);
        request.remove_clusters.clone_from(&self.clusters.remove_cluster);
        if self.no_schedule {
            request.schedule = Some(String::new());
        }
        request
    }
}
