//! The access report, as the command line and the console show it.

use muster_proto::v1::{AccessGap, AccessGapKind, AccessRow, ListAccessResponse};
use muster_system::saturating_cast;
use muster_text::csv;
use prost_types::Timestamp;

use crate::fleet::rfc3339;

/// Stands for Muster itself in the place of a cluster's ID.
pub const MUSTER: &str = "(muster)";

const FORMER_ADDRESS: &str = "former-address";
const UNUSED_NAME: &str = "unused-name";

/// What a review looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewFinding {
    LockedUser,
    AdminOutsidePolicy,
    AllUsers,
    TokenWithoutExpiry,
    SecondAgentToken,
    FormerAddress,
    UnusedName,
}

impl ReviewFinding {
    pub fn add_to(self, row: &mut AccessRow) {
        let name = match self {
            ReviewFinding::LockedUser => "locked-user",
            ReviewFinding::AdminOutsidePolicy => "admin-outside-policy",
            ReviewFinding::AllUsers => "all-users",
            ReviewFinding::TokenWithoutExpiry => "token-without-expiry",
            ReviewFinding::SecondAgentToken => "second-agent-token",
            ReviewFinding::FormerAddress => FORMER_ADDRESS,
            ReviewFinding::UnusedName => UNUSED_NAME,
        };
        row.findings.push(name.to_owned());
    }
}

/// The meaning of a finding's name.
pub fn finding_text(name: &str) -> &str {
    match name {
        "locked-user" => "locked, but still has roles",
        "admin-outside-policy" => "administrator without a policy",
        "all-users" => "applies to all users",
        "token-without-expiry" => "has a token that never expires",
        "second-agent-token" => "has a token besides that of the agent",
        FORMER_ADDRESS => "bound to a former address",
        UNUSED_NAME => "not in force, as nobody signs in with this name",
        unknown => unknown,
    }
}

pub fn gap_name(gap: &AccessGap) -> &'static str {
    match gap.kind() {
        AccessGapKind::Unspecified => "unknown",
        AccessGapKind::Unmanaged => "unmanaged",
        AccessGapKind::Stale => "stale",
        AccessGapKind::Pending => "pending",
        AccessGapKind::Partial => "partial",
        AccessGapKind::Unrecorded => "unrecorded",
    }
}

/// Whether the answer lacks neither a cluster nor a requested name. `first` is its first page.
pub fn is_complete(first: &ListAccessResponse) -> bool {
    first.incomplete == 0 && first.warnings.is_empty()
}

/// None if no cluster is missing. `first` is its first page.
pub fn incomplete_text(first: &ListAccessResponse) -> Option<String> {
    let ListAccessResponse { incomplete, clusters, .. } = first;
    if *incomplete == 0 {
        return None;
    }
    // The history of Muster itself can have a gap, too.
    let own = first.gaps.iter().filter(|gap| gap.cluster == MUSTER).count();
    Some(match incomplete - saturating_cast::<u64>(own) {
        0 => "the report is incomplete for Muster itself".to_owned(),
        others => format!("the report is incomplete for {others} of {clusters} cluster(s)"),
    })
}

/// What an answer about the past can and cannot know. None for an answer about the present.
pub fn history_text(first: &ListAccessResponse) -> Option<String> {
    first.history_starts_at.map(|start| format!(
        "The history begins at {}. Policies, locks and lost groups are exact to seconds.\n\
         Direct grants are seen within five minutes, and a second later for each repo beyond 200.\n\
         New members, and anything during an outage of Muster or with an agent before 0.14.0, can be an hour late.\n\
         A shorter role may be missing.",
        rfc3339(Some(Timestamp { seconds: start.seconds + i64::from(start.nanos > 0), nanos: 0 }))
    ))
}

/// Such as `policy admins, until TIME`, or `a direct grant, also policy admins`.
pub fn source_text(row: &AccessRow) -> String {
    let AccessRow { source, policy, .. } = row;
    let source = if source == "person" { "a direct grant" } else { source };
    let mut text = match (source, policy.as_str()) {
        ("policy", "") => "an ended policy".to_owned(),
        ("policy", name) => format!("policy {name}"),
        (source, "") => source.to_owned(),
        (source, name) => format!("{source}, also policy {name}"),
    };
    for name in
        row.findings.iter().filter(|it| [UNUSED_NAME, FORMER_ADDRESS].contains(&it.as_str()))
    {
        text.extend([", ", finding_text(name)]);
    }
    if !row.granted_by.is_empty() {
        text.extend([" of ", &row.granted_by]);
    }
    if row.from_next_login {
        text.push_str(", from the next login");
    }
    if row.ends_at.is_some() {
        text.extend([", until ", &rfc3339(row.ends_at)]);
    }
    text
}

/// Such as `repoOwner on repo default/images in lab`.
pub fn role_text(AccessRow { role, resource, cluster, .. }: &AccessRow) -> String {
    if cluster == MUSTER {
        format!("{role} at Muster")
    } else {
        format!("{role} on {resource} in {cluster}")
    }
}

/// When a robot's last token expires; empty if it has none.
pub fn token_expiry(row: &AccessRow) -> String {
    if row.tokens_without_expiry > 0 { "never".to_owned() } else { rfc3339(row.tokens_expire_at) }
}

/// The header, and a line for each gap, so that the file itself says what it lacks.
pub fn csv_start(first: &ListAccessResponse) -> String {
    let mut text = csv::line([
        "principal",
        "role",
        "cluster",
        "resource",
        "through",
        "source",
        "policy",
        "last_login",
        "locked_at",
        "tokens_expire",
        "findings",
        "ends",
        "from_next_login",
        "held_from",
        "held_until",
        "granted_by",
    ]);
    if first.clusters == 0 {
        let findings = vec!["no cluster matches".to_owned()];
        text.push_str(&csv_line(&AccessRow { findings, ..Default::default() }));
    }
    for warning in &first.warnings {
        let findings = vec![format!("incomplete (unknown-name): {warning}")];
        text.push_str(&csv_line(&AccessRow { findings, ..Default::default() }));
    }
    for gap in &first.gaps {
        let finding = format!("incomplete ({}): {}", gap_name(gap), gap.detail);
        let cluster = gap.cluster.clone();
        text.push_str(&csv_line(&AccessRow {
            cluster,
            findings: vec![finding],
            ..Default::default()
        }));
    }
    text
}

pub fn csv_line(row: &AccessRow) -> String {
    csv::line([
        row.principal.as_str(),
        &row.role,
        &row.cluster,
        &row.resource,
        &row.through,
        &row.source,
        &row.policy,
        &rfc3339(row.last_login_at),
        &rfc3339(row.locked_at),
        &token_expiry(row),
        &row.findings.join(" "),
        &rfc3339(row.ends_at),
        if row.from_next_login { "true" } else { "" },
        &rfc3339(row.held_from),
        &rfc3339(row.held_until),
        &row.granted_by,
    ])
}
