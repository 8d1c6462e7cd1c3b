//! Enrollment tokens, and the files with which a cluster enrolls itself.

mod repetition;
mod setup;
mod url;

use muster_proto::v1::EnrollmentToken;

pub use self::setup::{ClusterSetup, File, Kubernetes, LOGIN_PORT, Platform, folder_of};
pub use self::url::ClusterUrl;

/// The ID of the OIDC client of a cluster's Console.
pub fn console_client(cluster: &str) -> String {
    format!("{cluster}-console")
}

/// What a lock has done to the user's reusable tokens; none if there were none.
pub fn ended_tokens_text(tokens: &[EnrollmentToken]) -> Option<String> {
    (!tokens.is_empty()).then(|| format!(
        "the user's enrollment tokens were revoked: {}; whoever holds one needs a new token to enroll, or to \
         recover from a lost volume",
        token_names(tokens)
    ))
}

/// Such as `1f2e for lab, 9a0b for any cluster`.
pub fn token_names(tokens: &[EnrollmentToken]) -> String {
    let name = |it: &EnrollmentToken| {
        format!("{} for {}", it.id, if it.cluster.is_empty() { "any cluster" } else { &it.cluster })
    };
    tokens.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub fn uses_text(token: &EnrollmentToken) -> String {
    if token.suspended {
        return format!("{}, suspended", token.uses);
    }
    if token.reusable {
        return format!("{}, reusable", token.uses);
    }
    format!("{} of {}", token.uses, token.max_uses)
}
