//! The parts of a removal, which the brake holds and an operator decides one by one.

use std::collections::BTreeSet;

use muster_log::{Absence, Finding, RemovalReason};

use crate::auth::principal::GROUP_PREFIX;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Absent(Absence),
    LeftGroup(String),
}

pub type Reasons = BTreeSet<Reason>;

impl Reason {
    pub fn all_of(finding: &Finding) -> Reasons {
        let mut reasons: Reasons =
            finding.lost_groups.iter().cloned().map(Reason::LeftGroup).collect();
        if finding.absence() != Absence::None {
            reasons.insert(Reason::Absent(finding.absence()));
        }
        reasons
    }

    pub fn from_message(message: &RemovalReason) -> Reason {
        if message.absence() == Absence::None {
            Reason::LeftGroup(message.group.clone())
        } else {
            Reason::Absent(message.absence())
        }
    }

    pub fn to_message(&self) -> RemovalReason {
        match self {
            Reason::Absent(absence) => {
                RemovalReason { absence: (*absence).into(), group: String::new() }
            }
            Reason::LeftGroup(group) => {
                RemovalReason { group: group.clone(), ..RemovalReason::default() }
            }
        }
    }

    /// The reason with this name, among those that the brake can hold.
    pub fn named(name: &str) -> Option<Reason> {
        if let Some(group) = name.strip_prefix(GROUP_PREFIX) {
            return Some(Reason::LeftGroup(group.to_owned()));
        }
        let absences = [
            Absence::NotFound,
            Absence::NoAllowedDomain,
            Absence::NoAllowedGroup,
            Absence::ScimDeactivated,
            Absence::ScimDeleted,
        ];
        absences.into_iter().map(Reason::Absent).find(|reason| reason.name() == name)
    }

    /// As operators type it.
    pub fn name(&self) -> String {
        let name = match self {
            Reason::LeftGroup(group) => return format!("{GROUP_PREFIX}{group}"),
            Reason::Absent(Absence::None) => "none",
            Reason::Absent(Absence::Disabled) => "disabled",
            Reason::Absent(Absence::Expired) => "expired",
            Reason::Absent(Absence::NotFound) => "not-found",
            Reason::Absent(Absence::NoAllowedDomain) => "allowed-domains",
            Reason::Absent(Absence::NoAllowedGroup) => "allowed-groups",
            Reason::Absent(Absence::ScimDeactivated) => "deactivated",
            Reason::Absent(Absence::ScimDeleted) => "deleted",
        };
        name.to_owned()
    }
}

/// The finding with only those of its reasons that are in `reasons`.
pub fn part_of(finding: &Finding, reasons: &Reasons) -> Finding {
    let mut part = finding.clone();
    part.lost_groups.retain(|group| reasons.contains(&Reason::LeftGroup(group.clone())));
    if !reasons.contains(&Reason::Absent(finding.absence())) {
        part.set_absence(Absence::None);
    }
    part
}
