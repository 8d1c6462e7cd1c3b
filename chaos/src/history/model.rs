//! The expected behaviour of one key: a cluster, the license or a token. Rejections that depend on
//! other keys, such as the license or the caller's role, are accepted and change nothing.

use super::{ClusterRow, ResultCode};

/// The version of a cluster before its first heartbeat.
const VERSION_BEFORE_HEARTBEAT: &str = "unknown";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Add {
        secret: String,
        row: ClusterRow,
    },
    Update {
        secret: Option<String>,
        row: ClusterRow,
    },
    Delete,
    Beat {
        secret: String,
        version: Option<String>,
    },
    Activate {
        code: String,
    },
    Issue(IssuedToken),
    Revoke,
    /// Revokes the token if it has this owner.
    RevokeAllOf {
        owner: String,
    },
    /// Replaces all tokens of the owner, possibly including this one.
    Rotate {
        owner: String,
    },
    /// Deletes the token.
    AuthOff,
    /// Reads the cluster; `None`: it does not exist.
    ReadCluster(Option<ClusterRow>),
    /// Reads the code of the license; empty for none.
    ReadLicense(String),
    /// Reads whether the token is valid.
    ReadToken(bool),
}

impl Action {
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Action::ReadCluster(_) | Action::ReadLicense(_) | Action::ReadToken(_))
    }
}

/// The properties of an issued token.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IssuedToken {
    pub(super) owner: String,
    /// It expires at an unknown time, so that both valid and invalid are accepted.
    pub(super) expires: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyState {
    cluster: Option<Cluster>,
    code: String,
    token: TokenState,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum TokenState {
    #[default]
    Absent,
    Valid(IssuedToken),
    /// Revoked with all others of its owner. Its record may still prevent a new token.
    Revoked,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cluster {
    secret: String,
    previous: Option<String>,
    row: ClusterRow,
}

impl KeyState {
    /// The state after `action`, if it can have this outcome. `None` as outcome allows any.
    pub(super) fn after(&self, action: &Action, outcome: Option<ResultCode>) -> Option<KeyState> {
        if outcome == Some(ResultCode::Denied) {
            return (!action.is_read()).then(|| self.clone());
        }
        if outcome == Some(ResultCode::Unlicensed) {
            return matches!(action, Action::Add { .. } | Action::Beat { .. })
                .then(|| self.clone());
        }
        let mut state = self.clone();
        let found = state.apply(action, outcome)?;
        outcome.is_none_or(|outcome| outcome == found).then_some(state)
    }

    /// Executes the action; `None` if a read returned a different state. Where the model allows
    /// several outcomes, `told` selects one.
    fn apply(&mut self, action: &Action, told: Option<ResultCode>) -> Option<ResultCode> {
        Some(match action {
            Action::Add { .. } if self.cluster.is_some() => ResultCode::Taken,
            Action::Add { secret, row } => {
                let mut shown = ClusterRow {
                    version: Some(VERSION_BEFORE_HEARTBEAT.to_owned()),
                    ..ClusterRow::default()
                };
                shown.merge(row);
                self.cluster = Some(Cluster { secret: secret.clone(), previous: None, row: shown });
                ResultCode::Done
            }
            Action::Update { secret, row } => match &mut self.cluster {
                None => ResultCode::Unknown,
                Some(cluster) => {
                    if let Some(secret) = secret
                        && *secret != cluster.secret
                    {
                        let before = std::mem::replace(&mut cluster.secret, secret.clone());
                        cluster.previous = Some(before);
                    }
                    cluster.row.merge(row);
                    ResultCode::Done
                }
            },
            Action::Delete => {
                *self = KeyState::default();
                ResultCode::Done
            }
            Action::Beat { secret, version } => match &mut self.cluster {
                Some(cluster) if cluster.accepts_secret(secret) => {
                    if cluster.secret == *secret {
                        cluster.previous = None;
                    }
                    cluster.row.version.clone_from(version);
                    ResultCode::Done
                }
                _ => ResultCode::Invalid,
            },
            Action::Activate { code } => {
                self.code.clone_from(code);
                ResultCode::Done
            }
            Action::Issue(_)
            | Action::Revoke
            | Action::RevokeAllOf { .. }
            | Action::Rotate { .. }
            | Action::AuthOff => self.token.apply(action, told),
            Action::ReadCluster(row) => {
                let is_so = match (row, &self.cluster) {
                    (None, None) => true,
                    (Some(row), Some(cluster)) => cluster.row.matches(row),
                    _ => false,
                };
                return is_so.then_some(ResultCode::Done);
            }
            Action::ReadLicense(code) => return (*code == self.code).then_some(ResultCode::Done),
            Action::ReadToken(serves) => {
                let is_so = match &self.token {
                    TokenState::Valid(grant) => *serves || grant.expires,
                    TokenState::Absent | TokenState::Revoked => !serves,
                };
                return is_so.then_some(ResultCode::Done);
            }
        })
    }
}

impl TokenState {
    fn apply(&mut self, action: &Action, told: Option<ResultCode>) -> ResultCode {
        let result = told.unwrap_or(ResultCode::Done);
        // The record of a revoked token may have been deleted, and an expiring token may have
        // expired.
        let unsure = match self {
            TokenState::Absent => false,
            TokenState::Valid(grant) => grant.expires,
            TokenState::Revoked => true,
        };

        match action {
            Action::Issue(grant) => {
                let free = *self == TokenState::Absent || (unsure && result != ResultCode::Taken);
                return self.issue_if(free, grant.clone());
            }
            Action::Rotate { owner } => {
                let mine = matches!(self, TokenState::Valid(grant) if grant.owner == *owner);
                let free =
                    mine || *self == TokenState::Absent || (unsure && result != ResultCode::Taken);
                return self.issue_if(free, IssuedToken { owner: owner.clone(), expires: false });
            }
            Action::Revoke => {
                let serves = matches!(self, TokenState::Valid(_));
                if !serves || (unsure && result == ResultCode::Unknown) {
                    return ResultCode::Unknown;
                }
                *self = TokenState::Absent;
            }
            Action::RevokeAllOf { owner } => {
                if matches!(self, TokenState::Valid(grant) if grant.owner == *owner) {
                    *self = TokenState::Revoked;
                }
            }
            _ => *self = TokenState::Absent,
        }
        ResultCode::Done
    }

    fn issue_if(&mut self, free: bool, grant: IssuedToken) -> ResultCode {
        if !free {
            return ResultCode::Taken;
        }
        *self = TokenState::Valid(grant);
        ResultCode::Done
    }
}

impl Cluster {
    fn accepts_secret(&self, secret: &String) -> bool {
        self.secret == *secret || self.previous.as_ref() == Some(secret)
    }
}

impl ClusterRow {
    /// Copies the fields that are set and not empty.
    fn merge(&mut self, from: &ClusterRow) {
        let fields = [
            (&mut self.address, &from.address),
            (&mut self.user_address, &from.user_address),
            (&mut self.version, &from.version),
        ];
        for (mine, theirs) in fields {
            if theirs.as_ref().is_some_and(|text| !text.is_empty()) {
                mine.clone_from(theirs);
            }
        }
    }

    /// Whether a list may contain `row` for this cluster. Lists return unset fields as empty.
    fn matches(&self, row: &ClusterRow) -> bool {
        let fields = [
            (&self.address, &row.address),
            (&self.user_address, &row.user_address),
            (&self.version, &row.version),
        ];
        fields.into_iter().all(|(held, shown)| {
            shown.as_ref().is_none_or(|shown| held.as_deref().unwrap_or_default() == shown)
        })
    }
}
