//! The setting `claimModifications`: filters and renames groups, and forms groups from claims.

use regex_lite::Regex;
use serde_json::{Map, Value};

use super::super::config_object::ConfigObject;
use super::super::error::ConnectorConfigError;
use super::super::restrictions::{GroupAffixes, groups_filter};
use super::claims::find_claim;

#[derive(Debug)]
pub(super) struct GroupModifications {
    filter: Option<Regex>,
    affixes: GroupAffixes,
    new_groups: Vec<NewGroup>,
}

/// An entry of `newGroupFromClaims`.
#[derive(Debug)]
struct NewGroup {
    prefix: String,
    claims: Vec<String>,
    delimiter: String,
    /// Whether the delimiter is removed from the values.
    clears_delimiter: bool,
}

impl GroupModifications {
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
    ) -> Result<GroupModifications, ConnectorConfigError> {
        let mut config = config.object("claimModifications")?;
        let mut filtering = config.object("filterGroupClaims")?;
        let mut entries = config.objects("newGroupFromClaims")?;
        let modifications = GroupModifications {
            filter: groups_filter(&mut filtering)?,
            affixes: GroupAffixes::new(&mut config)?,
            new_groups: entries.iter_mut().map(NewGroup::new).collect::<Result<_, _>>()?,
        };
        filtering.warn_unknown_keys();
        config.warn_unknown_keys();
        Ok(modifications)
    }

    pub(super) fn adds_groups(&self) -> bool {
        !self.new_groups.is_empty()
    }

    /// The user's groups, where `groups` are the names in the groups claim.
    pub(super) fn apply(&self, groups: &[String], claims: &Map<String, Value>) -> Vec<String> {
        let is_kept = |group: &&String| self.filter.as_ref().is_none_or(|it| it.is_match(group));
        let renamed = groups.iter().filter(is_kept).map(|group| self.affixes.add(group));
        renamed.chain(self.new_groups.iter().filter_map(|it| it.name(claims))).collect()
    }
}

impl NewGroup {
    fn new(config: &mut ConfigObject<'_>) -> Result<NewGroup, ConnectorConfigError> {
        let group = NewGroup {
            prefix: config.string("prefix")?,
            claims: config.strings("claims")?,
            delimiter: config.string("delimiter")?,
            clears_delimiter: config.boolean("clearDelimiter")?.unwrap_or_default(),
        };
        config.warn_unknown_keys();
        Ok(group)
    }

    /// Leaves out claims that are not strings. None if no claim remains.
    fn name(&self, claims: &Map<String, Value>) -> Option<String> {
        let mut parts = vec![self.prefix.clone()];
        for value in self.claims.iter().filter_map(|name| find_claim(claims, name)?.as_str()) {
            parts.push(if self.clears_delimiter {
                value.replace(&self.delimiter, "")
            } else {
                value.to_owned()
            });
        }
        (parts.len() > 1).then(|| parts.join(&self.delimiter))
    }
}
