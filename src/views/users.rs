//! What the command line and the console say about a person.

use muster_proto::v1::{AccessRow, DescribeUserResponse, UserAccount, WithdrawRolesResponse};
use muster_state::auth::user_name::UserName;

use crate::directory::TimeFormat;
use crate::shell::quote;

pub const AFTER_TOTP_RESET: &str = "Whoever next signs in with this user's password enrolls a new \
    device. Tokens that clusters have issued stay valid; to revoke them too, lock the user.";

/// What Muster cannot attribute to a person, and so cannot list with the rest of their access.
pub const NOT_LISTED: &str = "Clusters do not record who has created a robot token or a pipeline. Check those with \
    muster access list.";
pub const LIST_INCOMPLETE: &str = "This list is incomplete: muster access list --all --refresh names the clusters \
    without a current report.";

/// Adds the prefix `user:` to a bare e-mail address.
pub fn principal_of(text: &str) -> String {
    if text.contains('@') && !text.contains(':') {
        UserName::of_address(text).into_principal()
    } else {
        text.to_owned()
    }
}

/// `CONNECTOR:USER_ID`.
pub fn account_name(account: &UserAccount) -> String {
    format!("{}:{}", account.connector, account.user_id)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountState {
    Locked,
    ConnectorDeleted,
    RemovalPending,
    Active,
}

impl AccountState {
    pub fn of(account: &UserAccount) -> AccountState {
        if !account.lock.is_empty() {
            AccountState::Locked
        } else if account.connector_deleted {
            AccountState::ConnectorDeleted
        } else if account.pending_removal.as_ref().is_some_and(|removal| removal.locks) {
            AccountState::RemovalPending
        } else {
            AccountState::Active
        }
    }
}

pub fn account_state(account: &UserAccount) -> &'static str {
    match AccountState::of(account) {
        AccountState::Locked => "locked",
        AccountState::ConnectorDeleted => "connector deleted",
        AccountState::RemovalPending => "removal pending",
        AccountState::Active => "active",
    }
}

/// Whether the user has an authenticator app. None if they neither have nor need one.
pub fn totp_state(account: &UserAccount) -> Option<&'static str> {
    match (account.totp_enrolled_at, account.totp_required) {
        (Some(_), true) => Some("enrolled"),
        (Some(_), false) => Some("enrolled, not required"),
        (None, true) => Some("not enrolled"),
        (None, false) => None,
    }
}

/// Why the person cannot sign in, or else where to look further.
fn sign_in(user: &DescribeUserResponse) -> String {
    if user.lock.is_some() {
        return "refused, because of the lock".to_owned();
    }
    if let Some(account) = user.accounts.iter().find(|account| !account.refusal.is_empty()) {
        return format!(
            "Muster refused the last login through {}: {}",
            account.connector, account.refusal
        );
    }
    let usable = user.accounts.iter().filter(|account| !account.connector_deleted);
    let newest = usable.max_by_key(|account| account.last_login_at.map(|time| time.seconds));
    let Some(account) = newest else {
        if user.accounts.is_empty() {
            return "allowed by Muster, which knows no login of this user yet".to_owned();
        }
        return "possible only through another connector, because the one used so far is deleted"
            .to_owned();
    };

    let mut command = format!("muster connector check {}", quote(&account.connector));
    let mut subject = "the identity provider";
    if ["ldap", "atlassian-crowd"].contains(&account.connector_type.as_str()) {
        let name = account.other_names.first().unwrap_or(&account.address);
        command.extend([" --user ", &quote(name)]);
        subject = "the directory about this person";
    }
    format!("allowed by Muster; if it fails, an idpAdmin can query {subject} with: {command}")
}

/// Names and values of what concerns all accounts of the person. A value may be empty.
pub fn fields(user: &DescribeUserResponse, format: TimeFormat<'_>) -> Vec<(&'static str, String)> {
    let addresses: Vec<&str> =
        user.access.iter().map(|it| it.principal.trim_start_matches("user:")).collect();
    let mut names: Vec<&str> =
        user.accounts.iter().flat_map(|it| &it.other_names).map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    let lock = user.lock.as_ref().map(|lock| {
        let text = format!("{}, by {}", lock.user, lock.locked_by);
        if lock.reason.is_empty() { text } else { format!("{text}: {}", lock.reason) }
    });

    let mut fields = vec![
        ("addresses", addresses.join(", ")),
        ("other names", names.join(", ")),
        ("lock", lock.unwrap_or_default()),
        ("sign-in", sign_in(user)),
        ("roles at Muster", user.roles.join(", ")),
        ("browser sessions", user.sessions.to_string()),
        ("refresh tokens", user.refresh_tokens.to_string()),
        ("tokens at Muster", user.tokens.to_string()),
    ];
    if !user.job_rule.is_empty() {
        fields.push(("rule of the job", user.job_rule.join(", ")));
    }
    for account in &user.accounts {
        if let Some(state) = totp_state(account) {
            let time = account.totp_enrolled_at.map(|time| format!(" ({})", format(time)));
            let text = format!("{}, {state}{}", account.connector, time.unwrap_or_default());
            fields.push(("one-time codes", text));
        }
        if let Some(removal) = &account.last_removal {
            let time = removal.time.map_or_default(format);
            fields.push((
                "last removal",
                format!("{}, {time}: {}", account.connector, removal.reason),
            ));
        }
        if let Some(removal) = &account.pending_removal {
            let command = format!("muster directory describe {}", quote(&account.connector));
            fields.push(("pending removal", format!("{}; see {command}", removal.reason)));
        }
        if account.is_reported {
            let text = format!("{}, without a login through Muster", account.connector);
            fields.push(("reported by a cluster", text));
        }
        if let Some(time) = account.directory_checked_at {
            fields.push(("directory checked", format!("{}, {}", account.connector, format(time))));
        }
    }
    fields
}

/// What to know about the unlock of a user whom these connectors' directories list as gone.
pub fn absence_text(connectors: &[String]) -> Option<String> {
    (!connectors.is_empty()).then(|| format!(
        "the directory of {} still lists the user as gone, but after an unlock the user can sign in if the provider allows it",
        connectors.join(", ")
    ))
}

pub const LAST_ADMINISTRATOR: &str =
    "no other person can administer Muster, so an unlock needs the root token";

/// What a release does with a role of the address.
pub fn role_fate(plan: &WithdrawRolesResponse, row: &AccessRow) -> String {
    if plan.is_same_person || (!plan.successor.is_empty() && row.source == "person") {
        format!("goes to {}", plan.successor)
    } else {
        "ends".to_owned()
    }
}
