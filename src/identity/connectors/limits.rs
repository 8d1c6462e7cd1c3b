//! Fits an identity into the limits of the replicated state, or says why that is impossible.

use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::limits::{GRANT_BYTES_MAX, GROUPS_PER_PRINCIPAL_MAX, PRINCIPAL_BYTES_MAX};

use super::{ConnectorError, ConnectorIdentity};

/// Characters of a group's name in the log.
const LOGGED_CHARS_MAX: usize = 100;

/// Changes only names that are displayed: a changed address or group could name another principal.
pub(super) fn fit(mut identity: ConnectorIdentity) -> Result<ConnectorIdentity, ConnectorError> {
    if !is_storable(&identity.email, 0) || !is_storable(&identity.user_id, 0) {
        let reason = "the e-mail address or the user ID is too long or has a control character";
        return Err(ConnectorError::InvalidResponse(reason));
    }
    fit_display_name(&mut identity.username);
    // Applications may identify users by the preferred name, so it is never shortened.
    if !is_storable(&identity.preferred_username, 0) {
        identity.preferred_username.clear();
    }
    drop_invalid_groups(&mut identity);
    let count = identity.groups.len();
    let bytes: usize = identity.groups.iter().map(String::len).sum();
    if count > GROUPS_PER_PRINCIPAL_MAX || bytes > GRANT_BYTES_MAX {
        return Err(ConnectorError::InvalidConfig(format!(
            "{} is in {count} groups with {bytes} bytes, but at most {GROUPS_PER_PRINCIPAL_MAX} \
             groups with {GRANT_BYTES_MAX} bytes are allowed: restrict them with groupsFilter",
            identity.email
        )));
    }
    Ok(identity)
}

fn is_storable(text: &str, prefix_bytes: usize) -> bool {
    prefix_bytes + text.len() <= PRINCIPAL_BYTES_MAX && !text.contains(char::is_control)
}

fn fit_display_name(name: &mut String) {
    if !is_storable(name, 0) {
        let printable = name.replace(char::is_control, " ");
        printable.trim().clone_into(name);
        name.truncate(name.floor_char_boundary(PRINCIPAL_BYTES_MAX));
    }
}

/// No role can be bound to such a group, and it would prevent the login of all its members.
fn drop_invalid_groups(identity: &mut ConnectorIdentity) {
    let is_invalid = |group: &mut String| !is_storable(group, GROUP_PREFIX.len());
    let dropped: Vec<String> = identity.groups.extract_if(.., is_invalid).collect();
    if let Some(first) = dropped.first() {
        let first: String = first.chars().take(LOGGED_CHARS_MAX).collect();
        tracing::warn!(
            email = identity.email,
            dropped = dropped.len(),
            ?first,
            "groups ignored: their names are too long or have control characters"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann() -> ConnectorIdentity {
        ConnectorIdentity {
            user_id: "1".to_owned(),
            username: " Ann  Lee".to_owned(),
            preferred_username: "ann".to_owned(),
            email: "ann@example.com".to_owned(),
            email_verified: true,
            groups: vec!["staff".to_owned(), "g".repeat(1018)],
            connector_data: None,
            authenticated_at: None,
            password_changed_us: 0,
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: false,
        }
    }

    #[test]
    fn only_values_that_cannot_be_stored_change() {
        assert_eq!(fit(ann()), Ok(ann()));
        let mut odd = ann();
        (odd.username, odd.preferred_username) = ("Ann\tLee\n".to_owned(), "root\n".to_owned());
        odd.groups.extend(["admins\n".to_owned(), "g".repeat(1019)]);
        let fitted = fit(odd).unwrap();
        assert_eq!((&*fitted.username, &*fitted.preferred_username), ("Ann Lee", ""));
        assert_eq!(fitted.groups, ann().groups);
        let long = ConnectorIdentity { username: "€".repeat(400), ..ann() };
        assert_eq!(fit(long).unwrap().username, "€".repeat(341));
    }

    #[test]
    fn other_excesses_are_explained() {
        let error = |identity| fit(identity).unwrap_err().to_string();
        for text in ["a\t@example.com".to_owned(), "a".repeat(1025)] {
            let email = error(ConnectorIdentity { email: text.clone(), ..ann() });
            assert!(email.contains("too long or has a control character"), "{email}");
            assert_eq!(error(ConnectorIdentity { user_id: text, ..ann() }), email);
        }
        let with =
            |count, bytes| ConnectorIdentity { groups: vec!["g".repeat(bytes); count], ..ann() };
        fit(with(1024, 36)).unwrap();
        assert!(error(with(1025, 1)).contains("ann@example.com is in 1025 groups"));
        assert!(error(with(100, 700)).contains("100 groups with 70000 bytes"));
    }
}
