//! Principal names: `<prefix>:<name>`.

use std::sync::Arc;

use muster_log::{Internal, Rejection, RejectionKind};

use super::user_name::USER_PREFIX;
use crate::{limits, rejection};

/// The root user, who always has the role clusterAdmin.
pub const ROOT: &str = "pach:root";

/// All principals with a valid token; only in role bindings.
pub const ALL_CLUSTER_USERS: &str = "allClusterUsers";

/// The internal component in the cluster's role binding, as in Pachyderm.
pub(super) const AUTH_SERVER: &str = "internal:auth-server";

pub const ROBOT_PREFIX: &str = "robot:";

pub const GROUP_PREFIX: &str = "group:";

const ROOT_PREFIX: &str = "pach:";
const INTERNAL_PREFIX: &str = "internal:";
const PIPELINE_PREFIX: &str = "pipeline:";
const PREFIXES: [&str; 6] =
    [USER_PREFIX, ROBOT_PREFIX, GROUP_PREFIX, PIPELINE_PREFIX, ROOT_PREFIX, INTERNAL_PREFIX];
/// Of the principals to whom administrators give roles.
pub const HOLDER_PREFIXES: [&str; 3] = [USER_PREFIX, GROUP_PREFIX, ROBOT_PREFIX];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// No authentication was required.
    Unauthenticated,
    /// The owner of a valid token.
    TokenOwner(Arc<str>),
    /// A component of the server itself; has all permissions without a role binding.
    Internal(Internal),
}

impl Principal {
    /// The name; empty without authentication.
    pub fn name(&self) -> &str {
        match self {
            Principal::Unauthenticated => "",
            Principal::TokenOwner(name) => name,
            Principal::Internal(Internal::LicenseServer) => "internal:license-server",
            Principal::Internal(Internal::EnterpriseService) => "internal:enterprise-service",
            Principal::Internal(Internal::AuthServer | Internal::Unspecified) => AUTH_SERVER,
        }
    }
}

/// Rejects a name that is not `<prefix>:<name>` with a known prefix.
pub(crate) fn check(name: &str) -> Result<(), Rejection> {
    limits::check_text("principal", name, limits::PRINCIPAL_BYTES_MAX)?;
    let Some((prefix, _)) = name.split_once(':') else {
        return Err(rejection::with_subject(RejectionKind::PrincipalWithoutPrefix, name));
    };
    let prefix = format!("{prefix}:");
    if PREFIXES.contains(&prefix.as_str()) {
        Ok(())
    } else {
        Err(rejection::with_subject(RejectionKind::PrincipalPrefixUnknown, &prefix))
    }
}

/// As [`check`], but also accepts [`ALL_CLUSTER_USERS`].
pub(super) fn check_bindable(name: &str) -> Result<(), Rejection> {
    if name == ALL_CLUSTER_USERS { Ok(()) } else { check(name) }
}

/// The prefix of the name if its roles on the cluster cannot be changed.
pub fn fixed_prefix(name: &str) -> Option<&'static str> {
    [ROOT_PREFIX, INTERNAL_PREFIX].into_iter().find(|prefix| name.starts_with(prefix))
}

/// Whether the tokens of this subject cannot be revoked by principal.
pub(crate) fn has_root_prefix(name: &str) -> bool {
    name.starts_with(ROOT_PREFIX)
}

/// Whether the principal can use the server while its enterprise state is not ACTIVE.
pub(super) fn is_exempt_from_enterprise(name: &str) -> bool {
    name == ROOT || name.starts_with(PIPELINE_PREFIX) || name.starts_with(INTERNAL_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_need_a_known_prefix() {
        for name in ["user:a@b.c", "robot:", "group:g:h", "pipeline:p/x", "pach:root", "internal:x"]
        {
            assert_eq!(check(name), Ok(()), "{name}");
        }
        let refused = |name| check(name).unwrap_err();
        assert_eq!(refused("alice").kind(), RejectionKind::PrincipalWithoutPrefix);
        assert_eq!(refused(ALL_CLUSTER_USERS).kind(), RejectionKind::PrincipalWithoutPrefix);
        assert_eq!(refused("github:alice").subject, "github:");
        assert_eq!(refused("User:a").kind(), RejectionKind::PrincipalPrefixUnknown);
        assert_eq!(refused("user:a\nb").kind(), RejectionKind::FieldHasControlCharacters);
        assert_eq!(check_bindable(ALL_CLUSTER_USERS), Ok(()));
    }
}
