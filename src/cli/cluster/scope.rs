//! The clusters to which a list of other things is narrowed, such as incidents, events or silences.

use clap::Args;
use muster_proto::v1::{ClusterFilter, ListRequest};
use muster_state::selector::{CLUSTER_ID, Selector};
use muster_views::cluster::Cluster;

use super::ids::split_ids;
use super::list::fetch_all;
use super::no_match;
use crate::arguments::labels::{self, AttributeFlags};
use crate::client::connect::Server;
use crate::output::{Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(crate) struct ScopeFlags {
    /// Only the clusters with these IDs, such as `payroll,search`.
    #[arg(long, value_name = "ID")]
    cluster: Vec<String>,
    /// Only clusters with these labels, in Kubernetes syntax, such as `team=data,tier!=test`.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    #[command(flatten)]
    attributes: AttributeFlags,
}

#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// Empty for any ID.
    ids: Vec<String>,
    /// The text of `selector`.
    labels: String,
    selector: Selector,
}

impl ScopeFlags {
    pub(crate) fn are_given(&self) -> bool {
        !self.cluster.is_empty() || !self.labels().is_empty()
    }

    /// Fails for an unknown ID, and warns of labels that no cluster has.
    pub(crate) async fn resolve(&self, server: &Server) -> Result<Scope, Failure> {
        let labels = self.labels();
        let selector = Selector::parse(&labels).map_err(|_| {
            Failure::new("the selector must be like team=data,tier=production").exit(Exit::Usage)
        })?;
        let mut ids = self.cluster.clone();
        split_ids(server, &mut ids).await;
        ids.retain(|id| !id.is_empty());

        no_match::require_known_ids(server, &ids).await?;
        no_match::warn_of_selector(server, &labels).await;
        Ok(Scope { ids, labels, selector })
    }

    fn labels(&self) -> String {
        let conditions = self.attributes.conditions();
        labels::selector(&conditions, self.selector.as_deref(), "").unwrap_or_default()
    }
}

impl Scope {
    pub(crate) fn is_whole_fleet(&self) -> bool {
        self.ids.is_empty() && self.selector.is_empty()
    }

    pub(crate) fn has_selector(&self) -> bool {
        !self.selector.is_empty()
    }

    /// Servers can narrow their lists to one cluster, but not to several.
    pub(crate) fn only_id(&self) -> Option<&str> {
        match self.ids.as_slice() {
            [id] => Some(id),
            _ => None,
        }
    }

    /// Whether a server that gets [`Scope::only_id`] returns more than this scope.
    pub(crate) fn needs_local_filter(&self) -> bool {
        self.ids.len() > 1 || self.has_selector()
    }

    /// `label` returns the value for a key of selectors, including [`CLUSTER_ID`].
    pub(crate) fn admits<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        let is_named = self.ids.is_empty()
            || label(CLUSTER_ID).is_some_and(|id| self.ids.iter().any(|named| named == id));
        is_named && self.selector.matches(label)
    }

    /// The registered clusters in this scope, without Muster itself.
    pub(crate) async fn clusters(&self, server: &Server) -> Result<Vec<Cluster>, Failure> {
        let filter = ClusterFilter {
            ids: self.ids.clone(),
            selector: self.labels.clone(),
            ..ClusterFilter::default()
        };
        let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
        fetch_all(server, request).await
    }
}
