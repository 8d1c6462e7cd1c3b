//! `muster cluster label`.

use clap::Args;
use muster_proto::v1::{ClusterFilter, FleetCluster, ListRequest, SetAttributesRequest};

use super::change::{ChangeOptions, targets};
use super::filter::Filter;
use super::list::fetch_page;
use super::no_match;
use crate::client::connect::{Invocation, Server};
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct Label {
    /// IDs of the clusters, then the changes: `KEY=VALUE` sets a label, `KEY-` removes it. Instead
    /// of IDs, a filter can select the clusters.
    #[arg(required = true, value_name = "ID|KEY=VALUE|KEY-")]
    words: Vec<String>,
    #[command(flatten)]
    options: ChangeOptions,
    // The last one, as clap continues its heading.
    #[command(flatten, next_help_heading = "Filter")]
    filter: Filter,
}

impl Label {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let (ids, changes) = split_words(&self.words)?;
        let filter = targets(ids, self.filter.to_message())?;
        let server = self.options.remote.connect_for_plan(invocation).await?;
        no_match::warn_of_filter(&server, &self.filter.to_message()).await;
        for key in &changes.remove_labels {
            warn_if_reported(&server, filter.clone(), key).await;
        }
        let request = SetAttributesRequest { filter: Some(filter), ..changes };
        self.options.change(&server, request).await
    }
}

/// Only an agent can remove its own label.
async fn warn_if_reported(server: &Server, mut filter: ClusterFilter, key: &str) {
    let comma = if filter.selector.is_empty() { "" } else { "," };
    filter.selector = format!("{key}{comma}{}", filter.selector);
    let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
    // The change itself reports what is wrong with the server or the filter.
    let Ok(page) = fetch_page(server, request).await else { return };
    let has_it = |cluster: &&FleetCluster| cluster.reported_labels.iter().any(|own| own == key);
    if let Some(FleetCluster { id, .. }) = page.clusters.iter().find(has_it) {
        output::write_stderr_line(&format!(
            "warning: the label {key} stays where an agent reports it, such as in {id:?}: remove it from the agent's --label"
        ));
    }
}

/// The IDs at the start, and the changes after them.
fn split_words(words: &[String]) -> Result<(Vec<String>, SetAttributesRequest), Failure> {
    let is_change = |word: &String| word.contains('=') || word.ends_with('-');
    let first_change = words.iter().position(is_change).unwrap_or(words.len());
    let (ids, changes) = words.split_at(first_change);
    let mut request = SetAttributesRequest::default();
    for word in changes {
        if let Ok((key, value)) = muster_views::label::parse(word) {
            request.set_labels.insert(key, value);
        } else if let Some(key) = word.strip_suffix('-') {
            request.remove_labels.push(key.to_owned());
        } else {
            return Err(invalid(&format!("{word:?} is neither KEY=VALUE nor KEY-")));
        }
    }
    match request.remove_labels.iter().find(|key| request.set_labels.contains_key(*key)) {
        _ if changes.is_empty() => Err(invalid("no label is given")),
        Some(key) => Err(invalid(&format!("the label {key:?} is both set and removed"))),
        None => Ok((ids.to_vec(), request)),
    }
}

fn invalid(problem: &str) -> Failure {
    Failure::new(problem)
        .hint("IDs come first, then the labels: muster cluster label pach-1 team=data old-")
        .exit(Exit::Usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Result<(Vec<String>, SetAttributesRequest), String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        split_words(&words).map_err(|failure| failure.text().to_owned())
    }

    #[test]
    fn labels_follow_the_ids() {
        let (ids, changes) = split("a b team=data url=x=y old-").unwrap();
        assert_eq!(ids, ["a", "b"]);
        let labels: Vec<_> = changes.set_labels.into_iter().collect();
        let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(labels, [label("team", "data"), label("url", "x=y")]);
        assert_eq!(changes.remove_labels, ["old"]);
        assert!(split("team=data").unwrap().0.is_empty());
    }

    #[test]
    fn other_words_are_rejected() {
        assert_eq!(split("a b").unwrap_err(), "no label is given");
        assert_eq!(split("a x=1 b").unwrap_err(), "\"b\" is neither KEY=VALUE nor KEY-");
        assert_eq!(split("a x=1 x-").unwrap_err(), "the label \"x\" is both set and removed");
    }
}
