//! What each method of the audit log does, in words.

use muster_state::rpcs::{self, RPCS};

/// Records without a request have the name of their command instead of a path. These are the names that
/// the table of RPCs has no words for, each with a verb and its object, as in [`rpcs::Action`].
#[rustfmt::skip]
const OTHER_ACTIONS: &[(&str, &str, &str)] = &[
    ("DeleteExpiredTokens", "delete", "expired tokens"),
    ("ConfigureAuth", "change", "Muster's sign-in settings"),
    ("BootstrapEnterprise", "activate", "the enterprise features"),
    ("Heartbeat", "send", "a heartbeat for {}"),
    ("HeartbeatEnterprise", "send", "a heartbeat for {}"),
    ("BootstrapIdentity", "configure", "the identity provider"),
    ("EndPolicy", "remove", "the expired policy {}"),
    ("RemoveAccess", "lock", "{} for the directory"),
    ("ReadmitUser", "unlock", "{} for the directory"),
    ("TurnSigningKeys", "rotate", "the signing key"),
    ("PublishSigningKey", "publish", "a new signing key"),
    ("ConfigureAudit", "configure", "the retention of the audit log"),
    ("ConfigureMonitoring", "configure", "the monitoring"),
];

pub(super) fn method(rpc: &str) -> &str {
    rpc.rsplit('/').next().unwrap_or(rpc)
}

/// A directory locks and unlocks users through commands with other names.
const EQUIVALENTS: [(&str, &str); 2] = [
    ("RemoveAccess", "/muster.v1.management/lockuser"),
    ("ReadmitUser", "/muster.v1.management/unlockuser"),
];

/// Whether a search for `text`, in lower case, finds the method.
pub fn matches_method(rpc: &str, text: &str) -> bool {
    let is_equivalent = EQUIVALENTS.iter().any(|(name, path)| *name == rpc && path.contains(text));
    is_equivalent || rpc.to_lowercase().contains(text)
}

/// Whether a search for `text` also finds methods whose names do not contain it.
pub fn has_equivalent(text: &str) -> bool {
    EQUIVALENTS.iter().any(|(_, path)| path.contains(&text.to_lowercase()))
}

/// Whether it is a read that is recorded because it returns a secret.
pub fn is_read(rpc: &str) -> bool {
    action_in_table(rpc).is_some_and(|action| action.is_read)
}

/// The verb and its object.
pub(super) fn action_of(rpc: &str) -> Option<(&'static str, &'static str)> {
    if let Some(action) = action_in_table(rpc) {
        return Some((action.verb, action.object));
    }
    let (_, verb, object) = OTHER_ACTIONS.iter().find(|(name, ..)| *name == method(rpc))?;
    Some((verb, object))
}

/// A command often has the name of its RPC.
fn action_in_table(rpc: &str) -> Option<rpcs::Action> {
    RPCS.iter().find(|known| known.path == rpc || method(known.path) == rpc)?.action
}

pub(super) fn past_tense(verb: &str) -> String {
    match verb {
        "give" => "gave".to_owned(),
        "read" | "set" => verb.to_owned(),
        "send" => "sent".to_owned(),
        _ => format!("{}ed", verb.trim_end_matches('e')),
    }
}
