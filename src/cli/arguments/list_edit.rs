//! The flags of `update` that add or remove single entries of a list, where others replace it.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_state::selector::named_clusters::ClusterChoice;

use crate::client::connect::Server;
use crate::cluster::ids::split_ids;
use crate::output::{Exit, Failure};

/// A setting that is a list, with its flags.
pub(crate) struct List {
    entries: &'static str,
    replacing_flag: &'static str,
    adding_flag: &'static str,
}

pub(crate) const CLUSTERS: List =
    List { entries: "clusters", replacing_flag: "--cluster", adding_flag: "--add-cluster" };
pub(crate) const RECIPIENTS: List =
    List { entries: "recipients", replacing_flag: "--to", adding_flag: "--add-recipient" };

impl List {
    /// An empty list of clusters stands for all, so an edit neither starts from one nor leads to one.
    pub(crate) fn edit(
        &self,
        stored: &[String],
        added: &[String],
        removed: &[String],
    ) -> Result<Vec<String>, Failure> {
        let List { entries, replacing_flag, .. } = self;
        let refusal = |text: String| Failure::new(text).exit(Exit::Usage);
        let mut list = stored.to_vec();
        if added.is_empty() && removed.is_empty() {
            return Ok(list);
        }
        if stored.is_empty() {
            return Err(refusal(format!(
                "it has no list of {entries} to add to or to remove from"
            ))
            .hint(format!(
                "to limit it to certain {entries}, give all of them with {replacing_flag}"
            )));
        }
        if let Some(unknown) = removed.iter().find(|entry| !stored.contains(entry)) {
            return Err(refusal(format!("{unknown:?} is not among its {entries}"))
                .cause(format!("it has {}", stored.join(", "))));
        }

        for entry in added {
            if !list.contains(entry) {
                list.push(entry.clone());
            }
        }
        list.retain(|entry| !removed.contains(entry));
        if list.is_empty() {
            return Err(refusal(format!("this would remove all of its {entries}"))
                .hint("keep at least one, or use the command delete"));
        }
        Ok(list)
    }

    /// A warning if no entry stays, because the new ones were then probably meant as an addition.
    pub(crate) fn replacement_warning(&self, old: &[String], new: &[String]) -> Option<String> {
        if old.is_empty() || new.is_empty() || old.iter().any(|entry| new.contains(entry)) {
            return None;
        }
        let List { entries, replacing_flag, adding_flag } = self;
        Some(format!(
            "{replacing_flag} replaces all {entries}, and so removes {}. To keep them, use {adding_flag}",
            old.join(", ")
        ))
    }
}

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(crate) struct ClusterEdit {
    /// Add these clusters to those that are named already.
    #[arg(long, value_name = "ID", conflicts_with = "cluster", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) add_cluster: Vec<String>,
    /// Remove these clusters, and keep the others.
    #[arg(long, value_name = "ID", conflicts_with = "cluster")]
    pub(crate) remove_cluster: Vec<String>,
}

impl ClusterEdit {
    pub(crate) async fn split_ids(&mut self, server: &Server) {
        split_ids(server, &mut self.add_cluster).await;
        split_ids(server, &mut self.remove_cluster).await;
    }

    pub(crate) fn is_given(&self) -> bool {
        !self.add_cluster.is_empty() || !self.remove_cluster.is_empty()
    }

    pub(crate) fn apply_to_ids(&self, ids: &[String]) -> Result<Vec<String>, Failure> {
        CLUSTERS.edit(ids, &self.add_cluster, &self.remove_cluster)
    }

    pub(crate) fn apply_to_selector(&self, selector: &str) -> Result<String, Failure> {
        if !self.is_given() {
            return Ok(selector.to_owned());
        }
        let ClusterChoice { ids, labels } = ClusterChoice::of(selector);
        Ok(ClusterChoice { ids: self.apply_to_ids(&ids)?, labels }.to_selector())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn an_edit_never_changes_between_named_and_all_clusters() {
        let edit = |stored, added, removed| {
            CLUSTERS.edit(&list(stored), &list(added), &list(removed)).ok()
        };
        assert_eq!(edit("a b", "b c", "a"), Some(list("b c")));
        assert_eq!(edit("", "", ""), Some(list("")));
        assert_eq!(edit("", "a", ""), None);
        assert_eq!(edit("a", "", "a"), None);
        assert_eq!(edit("a b", "", "typo"), None);
    }

    #[test]
    fn only_a_complete_replacement_gets_a_warning() {
        let warning = |old, new| CLUSTERS.replacement_warning(&list(old), &list(new));
        assert!(warning("a b", "c").unwrap().contains("removes a, b"));
        assert_eq!([warning("a b", "a c"), warning("", "a"), warning("a", "")], [None, None, None]);
    }
}
