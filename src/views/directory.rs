//! What the command line and the console say about a directory.

use muster_proto::v1::{Directory, Removals};
use prost_types::Timestamp;

/// The effect of a change that turns the removal of leavers off.
pub const STOPS_FOLLOWING: &str = "without followDirectory or scimToken, users removed from the directory keep their access \
     from now on";

/// Writes a time in the style of the caller.
pub type TimeFormat<'a> = &'a dyn Fn(Timestamp) -> String;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryState {
    Held,
    Failing,
    /// There was no check or request yet.
    Waiting,
    /// It has gaps that are only advice.
    Incomplete,
    Followed,
}

impl DirectoryState {
    pub fn of(directory: &Directory) -> DirectoryState {
        if total(directory.held.as_ref()) > 0 {
            DirectoryState::Held
        } else if !directory.error.is_empty() || directory.gaps.iter().any(|gap| gap.is_incident) {
            DirectoryState::Failing
        } else if last_contact(directory).is_none() {
            DirectoryState::Waiting
        } else if !directory.gaps.is_empty() || directory.unmatched_total > 0 {
            DirectoryState::Incomplete
        } else {
            DirectoryState::Followed
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            DirectoryState::Held => "held",
            DirectoryState::Failing => "failing",
            DirectoryState::Waiting => "waiting",
            DirectoryState::Incomplete => "incomplete",
            DirectoryState::Followed => "ok",
        }
    }
}

pub fn total(removals: Option<&Removals>) -> u64 {
    removals.map_or(0, |removals| removals.total)
}

pub fn uses_scim(directory: &Directory) -> bool {
    !directory.scim_url.is_empty()
}

pub fn protocol(directory: &Directory) -> &'static str {
    if uses_scim(directory) { "SCIM" } else { "LDAP" }
}

pub fn last_contact(directory: &Directory) -> Option<Timestamp> {
    directory.users_checked_at.or(directory.last_request_at)
}

/// Names and values. A value may be empty.
pub fn fields(directory: &Directory, format: TimeFormat<'_>) -> Vec<(&'static str, String)> {
    let time = |time: Option<Timestamp>| time.map_or_else(|| "never".to_owned(), format);
    let approval = match directory.max_removal_percent {
        100 => "never".to_owned(),
        percent => format!("above {percent} % of the accounts"),
    };

    let mut fields = vec![
        ("state", DirectoryState::of(directory).name().to_owned()),
        ("protocol", protocol(directory).to_owned()),
        ("accounts", directory.accounts.to_string()),
        ("removals need approval", approval),
    ];
    if uses_scim(directory) {
        fields.extend([
            ("URL", directory.scim_url.clone()),
            ("last request", time(directory.last_request_at)),
            ("SCIM users", directory.scim_users.to_string()),
            ("SCIM groups", directory.scim_groups.to_string()),
            ("unmatched accounts", directory.unmatched_total.to_string()),
        ]);
    } else {
        fields.extend([
            ("server", directory.server.clone()),
            ("users checked", time(directory.users_checked_at)),
            ("groups checked", time(directory.groups_checked_at)),
            ("error", directory.error.clone()),
        ]);
    }
    fields
}

/// Reduces `held` and `held_version` to one reason. Returns false if the brake does not hold that reason.
pub fn keep_only_reason(directory: &mut Directory, name: &str) -> bool {
    let Some(reason) = directory.held_reasons.iter().find(|reason| reason.name == name) else {
        return false;
    };

    let held = directory.held.get_or_insert_default();
    held.total = reason.users;
    held.listed.retain(|removal| removal.reason_names.iter().any(|other| other == name));
    for removal in &mut held.listed {
        removal.reason.clone_from(&reason.text);
    }
    directory.held_version.clone_from(&reason.version);
    true
}
