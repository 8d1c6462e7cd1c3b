//! Turns a record into a sentence. The stored resource has the form `KIND:NAME: CHANGE`, and may be
//! truncated. Whatever is not recognized appears unchanged. Only records from before feature level 13 need
//! their roles read from that text.

use muster_proto::v1::AuditRecord;
use muster_text::format_seconds;

use super::actions::{action_of, method, past_tense};
use crate::directory::TimeFormat;

/// Prefixes of resources that the sentence expresses in words.
const KINDS: [&str; 10] = [
    "cluster:",
    "policy:",
    "enrollment-token:",
    "maintenance:",
    "incident:",
    "connector:",
    "client:",
    "user:",
    "notification receiver:",
    "token of ",
];

/// A verb in the infinitive, and the rest of the sentence.
type Predicate = (&'static str, String);

pub fn sentence(record: &AuditRecord, format: TimeFormat<'_>) -> String {
    let AuditRecord { principal, rpc, resource, .. } = record;
    let who = match principal.as_str() {
        "anonymous" => "An anonymous client",
        name if name.starts_with("internal:") => "Muster",
        name => name.strip_prefix("user:").unwrap_or(name),
    };
    if let Some(rest) = resource.strip_prefix("refused login by connector:") {
        return format!("{who} was not allowed to sign in through {rest}");
    }

    if let Some(change) = change_text(record) {
        let name = resource.split(": ").next().unwrap_or_default();
        let has_changes = record.roles.as_ref().is_some_and(|it| !it.changes.is_empty());
        let (verb, rest) = match method(rpc) {
            "SetPolicy" | "ModifyRoleBinding" if has_changes => return format!("{who} {change}"),
            "ModifyRoleBinding" => ("set", format!("the roles of {}", holder(resource))),
            "SetPolicy" => listed(rpc, name).unwrap_or_default(),
            _ => {
                listed(rpc, resource).unwrap_or_else(|| ("call", with_note(method(rpc), resource)))
            }
        };
        return format!("{who} {} {rest}, which {change}", past_tense(verb));
    }

    let specific = match method(rpc) {
        "SetPolicy" => policy(resource, format),
        "ModifyRoleBinding" => roles(resource),
        _ => None,
    };
    let known = specific.or_else(|| listed(rpc, resource)).or_else(|| sign_in(rpc, resource));
    let (verb, rest) = known
        .unwrap_or_else(|| ("call", with_note(rpc.trim_start_matches("/muster.v1."), resource)));
    if record.refusal.is_empty() {
        format!("{who} {} {rest}", past_tense(verb))
    } else {
        format!("{who} tried to {verb} {rest}")
    }
}

/// Such as `took repoWriter from user:alan in all clusters`. None if the record does not say what has changed.
pub fn change_text(record: &AuditRecord) -> Option<String> {
    if record.has_no_effect {
        return Some("changed nothing".to_owned());
    }
    let parts = record.roles.as_ref()?.changes.iter().map(|change| {
        let (verb, preposition) = if change.is_gain { ("gave", "to") } else { ("took", "from") };
        format!(
            "{verb} {} {preposition} {} {}",
            change.roles.join(", "),
            change.principals.join(", "),
            change.place
        )
    });
    Some(
        parts
            .reduce(|all, next| format!("{all}, and {next}"))
            .unwrap_or_else(|| "changed no role".to_owned()),
    )
}

/// The principal in `RESOURCE: PRINCIPAL = [ROLES]`.
fn holder(resource: &str) -> &str {
    let rest = resource.split_once(": ").map_or(resource, |(_, rest)| rest);
    rest.rsplit_once(" = [").map_or(rest, |(principal, _)| principal)
}

fn with_note(text: &str, note: &str) -> String {
    if note.is_empty() { text.to_owned() } else { format!("{text} ({note})") }
}

fn listed(rpc: &str, resource: &str) -> Option<Predicate> {
    let (verb, object) = action_of(rpc)?;
    let (name, change) = resource.split_once(": ").unwrap_or((resource, ""));
    // The changes of other methods can quote a person.
    let change = if method(rpc) == "CreateEnrollmentToken" {
        with_duration(change)
    } else {
        change.to_owned()
    };
    let name = KINDS.iter().find_map(|kind| name.strip_prefix(kind)).unwrap_or(name);
    let name = if name.is_empty() { "(name not recorded)" } else { name };
    Some((verb, with_note(&object.replace("{}", name), &change)))
}

/// Replaces a number of seconds, such as the lifetime of a token, by a readable duration.
fn with_duration(change: &str) -> String {
    let replaced = change.split_once(" seconds").and_then(|(before, after)| {
        let (start, number) = before.rsplit_once(' ')?;
        Some(format!("{start} {}{after}", format_seconds(number.parse().ok()?)))
    });
    replaced.unwrap_or_else(|| change.to_owned())
}

/// Reads `policy:NAME: [ROLES] on project P until TIME in SELECTOR for PRINCIPALS`.
fn policy(resource: &str, format: TimeFormat<'_>) -> Option<Predicate> {
    let (name, change) = resource.strip_prefix("policy:")?.split_once(": [")?;
    let (roles, rest) = change.split_once(']')?;
    let (limits, rest) = rest.split_once(" in ")?;
    let (selector, principals) = rest.split_once(" for ")?;

    let (project, until) = match limits.split_once(" until ") {
        Some((project, end)) => (project, format!(" until {}", format(end.parse().ok()?))),
        None => (limits, String::new()),
    };
    let which = if selector == "all clusters" { "" } else { "the clusters with " };
    Some((
        "give",
        format!("{roles}{project} to {principals} in {which}{selector}{until} (policy {name})"),
    ))
}

/// Reads `CLUSTER: PRINCIPAL = [ROLES]`.
fn roles(resource: &str) -> Option<Predicate> {
    let (principal, roles) = resource.strip_prefix("CLUSTER: ")?.rsplit_once(" = [")?;
    Some(match roles.strip_suffix(']')? {
        "" => ("remove", format!("all roles of {principal} at Muster")),
        roles => ("set", format!("the roles of {principal} at Muster to {roles}")),
    })
}

/// The requests of browsers have a URL instead of a method, so their resource identifies them.
fn sign_in(rpc: &str, resource: &str) -> Option<Predicate> {
    if let Some(login) = resource.strip_prefix("login to client:") {
        return Some((
            "sign",
            format!("in to {}", login.replacen(" by connector:", " through ", 1)),
        ));
    }
    match resource {
        "console session" if rpc.ends_with("/sign-out") => {
            Some(("sign", "out of the console".to_owned()))
        }
        "console session" if rpc.contains("/sign-in") => {
            Some(("sign", "in to the console".to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_read_as_sentences() {
        for (rpc, resource, refusal, expected) in [
            (
                "/muster.v1.Management/SetPolicy",
                "policy:p: [repoReader] until 2030-02-01T18:00:00Z in region in (eu,us) for group:a for b",
                "",
                "gave repoReader to group:a for b in the clusters with region in (eu,us) until Friday (policy p)",
            ),
            (
                "/muster.v1.Management/SetPolicy",
                "policy:p: [repoRe",
                "",
                "saved the policy p ([repoRe)",
            ),
            ("/muster.v1.Management/LockUser", "user:bo@x: left", "", "locked bo@x (left)"),
            (
                "/license_v2.API/DeleteCluster",
                "cluster:a",
                "NOT_AUTHORIZED",
                "tried to delete the cluster a",
            ),
            (
                "/auth_v2.API/ModifyRoleBinding",
                "CLUSTER: robot:ci = []",
                "",
                "removed all roles of robot:ci at Muster",
            ),
            ("GET /callback", "login to client:a by connector:b", "", "signed in to a through b"),
            ("/muster.v1.Later/Method", "thing", "", "called Later/Method (thing)"),
        ] {
            let record = AuditRecord {
                principal: "user:ann@x".to_owned(),
                rpc: rpc.to_owned(),
                resource: resource.to_owned(),
                refusal: refusal.to_owned(),
                ..AuditRecord::default()
            };
            assert_eq!(sentence(&record, &|_| "Friday".to_owned()), format!("ann@x {expected}"));
        }
    }
}
