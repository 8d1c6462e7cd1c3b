//! What the command line and the console say about a person.

use muster_proto::v1::{DescribeUserResponse, UserAccount};

use crate::directory::TimeFormat;

/// `CONNECTOR:USER_ID`.
pub fn account_name(account: &UserAccount) -> String {
    format!("{}:{}", account.connector, account.user_id)
}

pub fn account_state(account: &UserAccount) -> &'static str {
    if !account.lock.is_empty() {
        "locked"
    } else if account.connector_deleted {
        "connector deleted"
    } else {
        "active"
    }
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
        ("roles at Muster", user.roles.join(", ")),
        ("browser sessions", user.sessions.to_string()),
        ("refresh tokens", user.refresh_tokens.to_string()),
        ("tokens at Muster", user.tokens.to_string()),
    ];
    for account in &user.accounts {
        if let Some(removal) = &account.last_removal {
            let time = removal.time.map(format).unwrap_or_default();
            fields.push((
                "last removal",
                format!("{}, {time}: {}", account.connector, removal.reason),
            ));
        }
        if let Some(time) = account.directory_checked_at {
            fields.push(("directory checked", format!("{}, {}", account.connector, format(time))));
        }
    }
    fields
}
