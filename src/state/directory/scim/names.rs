//! The names under which logins give a SCIM group. These are its *claims*.

use std::collections::BTreeSet;

use muster_log::ScimResource;
use muster_text::case;

use super::content_of;

/// From the settings of a connector.
#[derive(Clone, Debug, Default)]
pub struct GroupNames {
    /// What the connector adds to the name of a group at a login.
    pub prefix: String,
    pub suffix: String,
    /// The name of a SCIM group, and the complete name that logins give it.
    pub login_names: Vec<(String, String)>,
}

pub(super) fn current_names(group: &ScimResource) -> [&String; 2] {
    let content = content_of(group);
    [&content.name, &content.external_id]
}

impl GroupNames {
    /// All names under which an account may have the group, case-folded.
    pub fn claims_of(&self, group: &ScimResource) -> BTreeSet<String> {
        let mut claims =
            self.with_affixes(current_names(group).into_iter().chain(&group.earlier_names));
        claims.extend(self.login_names_of(group).iter().map(|name| case::fold(name)));
        claims
    }

    pub fn login_names_of(&self, group: &ScimResource) -> Vec<String> {
        let names = || current_names(group).into_iter().chain(&group.earlier_names);
        let mut pairs = self.login_names.clone();
        pairs.retain(|(scim_name, _)| names().any(|name| case::is_same(name, scim_name)));
        pairs.into_iter().map(|(_, login_name)| login_name).collect()
    }

    /// Case-folded.
    pub(super) fn with_affixes<'a>(
        &self,
        names: impl IntoIterator<Item = &'a String>,
    ) -> BTreeSet<String> {
        let GroupNames { prefix, suffix, .. } = self;
        let names = names.into_iter().filter(|name| !name.is_empty());
        names.map(|name| case::fold(&format!("{prefix}{name}{suffix}"))).collect()
    }
}
