//! What has happened to each person, written down without asking Muster.

use std::collections::{BTreeMap, BTreeSet};

pub(super) const GROUP: &str = "data";
/// A policy gives the group a role here.
pub(super) const GROUP_PROJECT: &str = "of-data";

pub(super) type PersonId = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    Ldap,
    Scim,
    /// It tells Muster nothing about leavers, and may be replaced.
    Oidc,
    /// Like `Oidc`, but without login names.
    Nameless,
}

impl Provider {
    pub(super) const ALL: [Provider; 4] = [Self::Ldap, Self::Scim, Self::Oidc, Self::Nameless];

    pub(super) fn connector(self) -> &'static str {
        match self {
            Self::Ldap => "ldap",
            Self::Scim => "scim",
            Self::Oidc => "oidc",
            Self::Nameless => "nameless",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Employed,
    /// The directory has reported that at this time.
    Removed(u64),
    /// The provider may still admit this leaver.
    LockedByHand,
    /// Only the provider knows.
    Unannounced,
}

#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) cluster: usize,
    pub(super) text: String,
    pub(super) issued: u64,
    /// It is older than a restore of its cluster.
    pub(super) is_restored: bool,
    /// A command has reported its end.
    pub(super) is_ended: bool,
}

/// pachd exchanges it for a token while its key is published.
#[derive(Clone, Debug)]
pub(super) struct IdToken {
    pub(super) key: String,
    pub(super) issued: u64,
    pub(super) is_ended: bool,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Person {
    pub(super) provider: Provider,
    /// Raised whenever the provider gives this person a new ID and a new login name.
    pub(super) generation: u32,
    pub(super) address: String,
    pub(super) standing: Standing,
    pub(super) is_in_group: bool,
    /// By cluster: a restore of its database may have brought the membership back.
    pub(super) has_restored_groups: [bool; 2],
    /// By cluster: the projects on which a restore of its database has left the person a role.
    pub(super) restored_roles: [BTreeSet<String>; 2],
    pub(super) is_released: bool,
    pub(super) has_returned: bool,
    /// Muster was rolled back while the person was locked.
    pub(super) has_repeated_lock: bool,
    pub(super) has_role_at_muster: bool,
    pub(super) tokens: Vec<Token>,
    pub(super) id_tokens: Vec<IdToken>,
}

impl Person {
    pub(super) fn principal(&self) -> String {
        format!("user:{}", self.address)
    }

    /// Muster has taken all access away.
    pub(super) fn is_locked(&self) -> bool {
        matches!(self.standing, Standing::Removed(_) | Standing::LockedByHand)
    }
}

/// A role on the project of the same name.
#[derive(Clone, Debug)]
pub(super) struct Grant {
    /// None once it was taken away.
    pub(super) owner: Option<PersonId>,
    pub(super) address: String,
    /// None for a policy.
    pub(super) cluster: Option<usize>,
    /// A command has reported that the owner gets it.
    pub(super) is_promised: bool,
    /// The addresses and owners from which its absent agent has yet to take it, the earliest first.
    pub(super) unwithdrawn: Vec<(String, Option<PersonId>)>,
}

#[derive(Clone, Debug)]
pub(super) struct FileEntry {
    pub(super) address: String,
    /// Whom its author has meant.
    pub(super) person: PersonId,
}

#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) time: u64,
    pub(super) address: String,
    pub(super) generation: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Truth {
    pub(super) persons: Vec<Person>,
    pub(super) grants: BTreeMap<String, Grant>,
    /// The policies of the files, by their names, which are those of their projects.
    pub(super) files: BTreeMap<String, FileEntry>,
    /// Who has last signed in with each address.
    pub(super) holders: BTreeMap<String, PersonId>,
    pub(super) logins: BTreeMap<PersonId, Login>,
    /// Of `Provider::Oidc`.
    pub(super) generation: u32,
}
