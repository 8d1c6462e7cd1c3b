//! `muster silence create`.

use clap::Args;
use muster_proto::v1::{ClusterFilter, ListRequest, MaintenanceWindow, SetSilenceRequest};
use prost_types::Timestamp;

use super::matching;
use super::selection::Selection;
use super::times::Times;
use crate::client::connect::{Invocation, Server};
use crate::cluster::change::ChangeOptions;
use crate::cluster::ids::split_ids;
use crate::cluster::list::fetch_page;
use crate::cluster::no_match;
use crate::output::{self, Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Name of the silence. Without other clusters, it is also the ID of its one cluster. For a new
    /// silence with a selector or `--cluster`, it is optional.
    #[arg(value_name = "NAME", required_unless_present_any = ["all", "selector", "region", "tier", "label", "cluster"])]
    pub(super) name: Option<String>,
    /// IDs of single clusters, instead of a selector. Without `--at` or `--schedule`, other clusters
    /// with a silence of this name keep it.
    #[arg(value_name = "ID", conflicts_with_all = ["all", "selector", "region", "tier", "label"])]
    ids: Vec<String>,
    /// IDs of single clusters, such as `payroll,search`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["all", "selector", "region", "tier", "label"])]
    pub(super) cluster: Vec<String>,
    #[command(flatten)]
    pub(super) times: Times,
    #[command(flatten)]
    selection: Selection,
    /// Reason for other operators.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Count an outage that begins during the silence as maintenance, which does not lower the
    /// availability. A new silence does, unless you give `--maintenance=false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    maintenance: Option<bool>,
    #[command(flatten)]
    pub(super) options: ChangeOptions,
}

#[derive(Debug, Args)]
#[command(mut_arg("duration", |flag| flag.required_unless_present_any(["until", "permanent"])))]
pub(crate) struct Create {
    #[command(flatten)]
    settings: Settings,
}

impl Create {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.settings.options.remote.connect_for_plan(invocation).await?;
        split_ids(&server, &mut self.settings.cluster).await;
        self.settings.create(&server, invocation).await
    }
}

impl Settings {
    /// A single `--cluster` names the silence too.
    fn name(&self) -> Option<&str> {
        let only_cluster = if self.cluster.len() == 1 { self.cluster.first() } else { None };
        self.name.as_ref().or(only_cluster).map(String::as_str)
    }

    fn ids(&self) -> Vec<String> {
        self.cluster.iter().chain(&self.ids).cloned().collect()
    }

    /// The request with the given settings. `stored` is the silence that it changes.
    pub(super) fn request(
        &self,
        stored: Option<&MaintenanceWindow>,
        now: Timestamp,
    ) -> SetSilenceRequest {
        SetSilenceRequest {
            name: self.name().unwrap_or_default().to_owned(),
            selector: self.selection.selector(stored.map_or("", |it| &it.selector)),
            clusters: self.ids(),
            reason: self.reason.clone(),
            maintenance: self.maintenance,
            ..self.times.request(stored, now)
        }
    }

    async fn create(mut self, server: &Server, invocation: &Invocation) -> Result<(), Failure> {
        self.times.use_zones(&invocation.environment, None);
        let name = self.name().map_or_else(generated_name, str::to_owned);
        let name_as_id = ClusterFilter { ids: vec![name.clone()], ..ClusterFilter::default() };
        let (named_cluster, now) = matching(server, name_as_id).await?;
        let is_name_a_cluster = named_cluster.clusters > 0;

        let mut request = self.request(None, now);
        if let Some(selector) = &request.selector {
            no_match::warn_of_selector(server, selector).await;
            if is_name_a_cluster {
                self.options.require_consent(&format!(
                    "{name:?} is only the name of the silence, which covers all clusters that match {selector:?}"
                ))?;
            }
        } else {
            request.clusters = self.chosen_ids(server, &name, is_name_a_cluster).await?;
        }
        Box::pin(self.store(server, SetSilenceRequest { name, ..request })).await
    }

    async fn chosen_ids(
        &self,
        server: &Server,
        name: &str,
        is_name_a_cluster: bool,
    ) -> Result<Vec<String>, Failure> {
        let ids = self.ids();
        if ids.is_empty() && is_name_a_cluster {
            return Ok(vec![name.to_owned()]);
        }
        if ids.is_empty() {
            let all = fetch_page(server, ListRequest::default()).await?.clusters;
            if let Some(id) = no_match::closest(name, all.iter().map(|it| &it.id)) {
                output::write_stderr_line(&format!("note: the closest ID of a cluster is {id:?}"));
            }
            return Err(Failure::new(format!("no cluster is registered as {name:?}"))
                .hint("if that is the name of the silence, add IDs, --region or --selector")
                .exit(Exit::Usage));
        }

        if self.maintenance == Some(true) && ids.iter().any(|id| id == "false") {
            return Err(Failure::new("the value of --maintenance needs an equals sign")
                .hint("--maintenance=false")
                .exit(Exit::Usage));
        }
        // The first cluster would be left out without a message.
        if is_name_a_cluster && !ids.iter().any(|id| id == name) {
            let problem =
                format!("{name:?} is a cluster: the first argument is the name of the silence");
            return Err(Failure::new(problem).exit(Exit::Usage));
        }
        Ok(ids)
    }
}

fn generated_name() -> String {
    let name = muster_monitoring::silences::generated_name();
    output::write_stderr_line(&format!("the silence gets the name {name}"));
    name
}
