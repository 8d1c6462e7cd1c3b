//! `muster silence create`.

use clap::Args;
use muster_base::secrets::entropy;
use muster_proto::v1::{
    ClusterFilter, ListRequest, MaintenanceWindow, SetAttributesRequest, StartMaintenanceRequest,
};

use super::format::settings;
use super::selection::Selection;
use super::times::Times;
use super::{fetch_summary, matching, window};
use crate::client::connect::{Invocation, Server};
use crate::cluster::change::ChangeOptions;
use crate::cluster::list::fetch_page;
use crate::cluster::no_match;
use crate::cluster::update::server_time;
use crate::format::changes::changes;
use crate::output::{self, Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Name of the silence. Without other clusters, it is also the ID of its one cluster. For a new
    /// silence with a selector or `--cluster`, it is optional.
    #[arg(value_name = "NAME", required_unless_present_any = ["selector", "region", "cluster", "name_flag"])]
    name: Option<String>,
    /// IDs of single clusters, instead of a selector. Without `--at` or `--schedule`, other clusters
    /// with a silence of this name keep it.
    #[arg(value_name = "ID", conflicts_with_all = ["selector", "region"])]
    ids: Vec<String>,
    /// IDs of single clusters, such as `payroll,search`.
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with_all = ["selector", "region"])]
    cluster: Vec<String>,
    #[arg(long = "name", value_name = "NAME", hide = true)]
    name_flag: Option<String>,
    #[command(flatten)]
    pub(super) times: Times,
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Reason for other operators.
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,
    #[command(flatten)]
    pub(super) options: ChangeOptions,
}

#[derive(Debug, Args)]
#[command(mut_arg("duration", |flag| flag.required_unless_present("until")))]
pub(crate) struct Create {
    #[command(flatten)]
    settings: Settings,
}

impl Create {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.settings.options.remote.connect_for_plan(invocation).await?;
        self.settings.create(&server, invocation).await
    }
}

impl Settings {
    /// A single `--cluster` names the silence too.
    pub(super) fn name(&self) -> Option<&str> {
        let only_cluster = if self.cluster.len() == 1 { self.cluster.first() } else { None };
        self.name_flag.as_ref().or(self.name.as_ref()).or(only_cluster).map(String::as_str)
    }

    /// With `--name`, the first positional argument is an ID as well.
    pub(super) fn ids(&self) -> Vec<String> {
        let first = self.name.iter().filter(|_| self.name_flag.is_some());
        self.cluster.iter().chain(first).chain(&self.ids).cloned().collect()
    }

    pub(super) async fn create(
        mut self,
        server: &Server,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        self.times.use_zones(&invocation.environment, "");
        let name = self.name().map_or_else(generated_name, str::to_owned);
        let name_as_id = ClusterFilter { ids: vec![name.clone()], ..ClusterFilter::default() };
        let (named_cluster, now) = matching(server, name_as_id.clone()).await?;
        self.times.explain(now)?;

        let selector = self.selection.selector("");
        let is_name_a_cluster = named_cluster.clusters > 0;
        let clusters = match &selector {
            Some(_) if !self.ids().is_empty() => {
                return Err(Failure::new("IDs cannot be combined with --region or --selector")
                    .exit(Exit::Usage));
            }
            Some(selector) => {
                no_match::warn_of_selector(server, selector).await;
                if is_name_a_cluster {
                    self.options.ask_or_warn(&format!(
                        "{name:?} is only the name of the silence, which covers all clusters that match {selector:?}"
                    ))?;
                }
                Vec::new()
            }
            None => self.chosen_ids(server, &name, is_name_a_cluster).await?,
        };

        let is_window = selector.is_some() || self.times.is_planned();
        let window = MaintenanceWindow {
            name,
            selector: selector.unwrap_or_default(),
            clusters,
            reason: self.reason.clone().unwrap_or_default(),
            ..MaintenanceWindow::default()
        };
        let make_request = |now| self.times.new_window(window.clone(), now);
        self.warn_of_replacement(server, &make_request(now)?, is_window).await?;
        if is_window {
            return window::store(server, &self.options, self.times.local_zone(), make_request)
                .await;
        }

        let request = SetAttributesRequest {
            filter: Some(ClusterFilter { ids: window.clusters, ..ClusterFilter::default() }),
            maintenance_until: self.times.end(now)?,
            maintenance_name: window.name,
            maintenance_reason: window.reason,
            ..SetAttributesRequest::default()
        };
        if !request.maintenance_reason.is_empty() {
            server_time(server, &request, "store a reason for single clusters").await?;
        }
        let from_now = async || {
            let (_, now) = matching(server, name_as_id.clone()).await?;
            Ok(SetAttributesRequest { maintenance_until: self.times.end(now)?, ..request.clone() })
        };
        self.options
            .change_in_zone(server, self.times.stored_zone().unwrap_or_default(), from_now)
            .await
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

        // The first cluster would be left out without a message.
        if is_name_a_cluster && self.name_flag.is_none() && !ids.iter().any(|id| id == name) {
            let problem =
                format!("{name:?} is a cluster: the first argument is the name of the silence");
            return Err(Failure::new(problem).exit(Exit::Usage));
        }
        Ok(ids)
    }

    /// A cluster has only one silence that was started by its ID, and that may be a colleague's.
    fn warn_of_shortening(
        &self,
        new: &MaintenanceWindow,
        active: &[MaintenanceWindow],
    ) -> Result<(), Failure> {
        let end = |silence: &MaintenanceWindow| silence.end.unwrap_or_default().seconds;
        let shortened = active.iter().find(|other| {
            let overlaps = other.clusters.iter().any(|id| new.clusters.contains(id));
            overlaps && other.name != new.name && end(other) > end(new)
        });
        let Some(other) = shortened else { return Ok(()) };
        self.options.ask_or_warn(&format!(
            "for {}, this replaces the silence {:?}, which would last until {}. To keep both, add --at now",
            other.clusters.join(", "),
            other.name,
            self.times.local_zone().describe(end(other))
        ))
    }

    /// A silence with a name that is taken is rarely meant to remove or to bypass a planned one.
    async fn warn_of_replacement(
        &self,
        server: &Server,
        request: &StartMaintenanceRequest,
        is_window: bool,
    ) -> Result<(), Failure> {
        let new = MaintenanceWindow {
            start: request.start_at,
            ..request.window.clone().unwrap_or_default()
        };
        let summary = fetch_summary(server).await?;
        if !is_window {
            self.warn_of_shortening(&new, &summary.cluster_maintenance)?;
        }
        let Some(stored) = summary.maintenance.iter().find(|window| window.name == new.name) else {
            return Ok(());
        };

        let hint =
            format!("To change only some of its settings, use muster silence update {}", new.name);
        if !is_window {
            return self.options.ask_or_warn(&format!(
                "this starts now, beside the silence of the same name. {hint}"
            ));
        }
        let zone = self.times.local_zone();
        output::write_stderr(&changes(&settings(stored, zone), &settings(&new, zone)));
        let loses_start = stored.waiting && !self.times.is_planned();
        if loses_start || (!stored.reason.is_empty() && new.reason.is_empty()) {
            let lost = if loses_start { "its planned start" } else { "its reason" };
            return self
                .options
                .ask_or_warn(&format!("this replaces the silence, which loses {lost}. {hint}"));
        }
        Ok(())
    }
}

fn generated_name() -> String {
    let name = format!("silence-{}", hex::encode(entropy::bytes::<3>()));
    output::write_stderr_line(&format!("the silence gets the name {name}"));
    name
}
