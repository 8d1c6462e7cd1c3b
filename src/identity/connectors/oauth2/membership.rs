//! Settings of several types that require a membership.

use super::super::config_object::{ConfigObject, check_required};
use super::super::{ConnectorConfigError, ConnectorError};

pub(super) const NOT_IN_ORGS: ConnectorError =
    ConnectorError::Denied("the user is in none of the connector's orgs and teams");

/// An entry of `orgs`.
pub(super) struct Organization {
    pub(super) name: String,
    /// Empty if all members may log in.
    pub(super) teams: Vec<String>,
}

pub(super) fn organizations(
    config: &mut ConfigObject<'_>,
) -> Result<Vec<Organization>, ConnectorConfigError> {
    let mut organizations = Vec::new();
    for mut entry in config.objects("orgs")? {
        let name = entry.string("name")?;
        let teams = entry.strings("teams")?;
        check_required("orgs.name", &name)?;
        entry.warn_unknown_keys();
        organizations.push(Organization { name, teams });
    }
    Ok(organizations)
}

/// Denies a user who has none of the `required` groups, unless these are empty.
pub(super) fn require_any(groups: &[String], required: &[String]) -> Result<(), ConnectorError> {
    if required.is_empty() || groups.iter().any(|group| required.contains(group)) {
        return Ok(());
    }
    Err(ConnectorError::Denied("the user is in none of the groups that the connector requires"))
}

/// The same, and drops all other groups.
pub(super) fn keep_required(
    mut groups: Vec<String>,
    required: &[String],
) -> Result<Vec<String>, ConnectorError> {
    require_any(&groups, required)?;
    groups.retain(|group| required.is_empty() || required.contains(group));
    Ok(groups)
}
