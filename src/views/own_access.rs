//! The words with which the console and the command line show users their own clusters.

use muster_proto::v1::{GetOwnAccessResponse, OwnRole, OwnRoleState};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::auth::user_name::UserName;

use crate::shell::quote;

pub const OUTDATED: &str = "Muster has no current and complete list of this cluster's roles.";
pub const UNREPORTED: &str =
    "Muster does not know the roles in these clusters, so you may have access there too.";
pub const DELAY: &str = "If you have joined a group, sign in again, here and at the cluster. A login at a \
    cluster, and a role that somebody has changed with pachctl, can take an hour to appear here.";

/// A gRPC address with such a port is that of Pachyderm's proxy. pachd itself serves no pages.
const WEB_PORTS: [&str; 4] = [":80", ":443", ":8080", ":8443"];

/// For a caller without any cluster.
pub fn advice_without_roles(access: &GetOwnAccessResponse) -> String {
    let principal = &access.principal;
    if !UserName::is_user(principal) {
        return format!(
            "{principal} exists only at Muster. Sign in as a user to see your clusters."
        );
    }
    format!(
        "You have no role of your own in any cluster that reports to Muster. Tell an administrator \
         which cluster and project you need, your name {principal}, and your groups."
    )
}

pub fn through_text(role: &OwnRole) -> String {
    match role.through.as_str() {
        "" => "given to you".to_owned(),
        ALL_CLUSTER_USERS => "given to all users".to_owned(),
        group => format!("through {group}"),
    }
}

/// Empty for a role that works.
pub fn state_text(role: &OwnRole) -> &'static str {
    match role.state() {
        OwnRoleState::Active | OwnRoleState::Unspecified => "",
        OwnRoleState::FromNextLogin => "once you have signed in there",
        OwnRoleState::GroupLeft => "you have left this group",
        OwnRoleState::Pending => "not applied yet",
        OwnRoleState::Ended => "has ended",
    }
}

/// The commands that connect and sign in. The scheme keeps an address from being read as a flag.
pub fn connect_command(address: &str) -> String {
    let has_scheme =
        ["grpc://", "grpcs://", "http://", "https://"].iter().any(|it| address.starts_with(it));
    let address = if has_scheme { address.to_owned() } else { format!("grpc://{address}") };
    format!("pachctl connect {} && pachctl auth login", quote(&address))
}

/// The cluster in a browser. An agent chooses the address, so only a host and a port are taken from it.
pub fn web_link(address: &str) -> Option<String> {
    let (scheme, rest) = address.split_once("://")?;
    let authority = rest.trim_end_matches('/');
    let is_plain = authority.chars().all(|it| it.is_ascii_alphanumeric() || "-.:[]".contains(it));
    let is_pachd =
        scheme.starts_with("grpc") && !WEB_PORTS.iter().any(|it| authority.ends_with(it));
    if !is_plain || is_pachd {
        return None;
    }

    match scheme {
        "grpcs" | "https" => Some(format!("https://{authority}/")),
        "grpc" | "http" => Some(format!("http://{authority}/")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_stays_text() {
        assert_eq!(web_link("grpcs://a.example:443").unwrap(), "https://a.example:443/");
        for address in ["javascript://a:1", "https://a.example@b.example", "grpc://a:30650", "a:80"]
        {
            assert_eq!(web_link(address), None, "{address}");
        }
        assert_eq!(
            connect_command("-a;$(b)"),
            "pachctl connect 'grpc://-a;$(b)' && pachctl auth login"
        );
    }
}
