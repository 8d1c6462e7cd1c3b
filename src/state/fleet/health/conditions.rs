//! The names and remedies of the conditions of a managed cluster. `management` checks them.

use muster_log::ConditionKind as Kind;

pub(crate) const AGENT_SILENT: &str = "its agent does not report";

/// The name of each condition, and what an operator should do when it fails.
#[rustfmt::skip]
pub(crate) const CONDITIONS: [(Kind, &str, &str); 14] = [
    (Kind::Agent, "agent", "Start the agent with the credentials of the last enrollment, and read its log."),
    (Kind::Pachd, "pachd", "Check that pachd and its database run, and that the agent reaches pachd."),
    (Kind::Auth, "auth", "Repeat muster cluster enroll and the commands that it prints. If you have enrolled the cluster by hand, repeat that (with --force after a reinstallation), and give the agent the new credentials."),
    (Kind::Token, "token", "Check that Pachyderm's values include pachyderm.yaml, which an upgrade of Pachyderm may have dropped. Then repeat muster cluster enroll and the commands that it prints. If you have enrolled the cluster by hand, repeat that with its root token, and give the agent the new credentials."),
    (Kind::Deployment, "deployment", "Check that Pachyderm's values include pachyderm.yaml, which an upgrade of Pachyderm may have dropped. Run only one agent with these credentials, and enroll a copy of the cluster with its own ID. If the cluster was reinstalled, give the agent a new enrollment token."),
    (Kind::License, "license", "Give the agent a new enrollment token, with which it registers pachd again. If you have enrolled the cluster by hand, repeat that."),
    (Kind::Restore, "restore", "Run muster restore status, which lists the steps that are left."),
    (Kind::Locks, "locks", "Read the log of the agent, and find out how locked users get tokens of the cluster."),
    (Kind::Policies, "policies", "Read the logs of the agent and of pachd."),
    (Kind::Login, "login", "Check that Pachyderm's values include pachyderm.yaml, which an upgrade of Pachyderm may have dropped. Then repeat muster cluster enroll with --replace-login, and the commands that it prints. If you have enrolled the cluster by hand, repeat that with --replace-login."),
    (Kind::Client, "client", "Check that Pachyderm's values include pachyderm.yaml, which an upgrade of Pachyderm may have dropped. Check that Muster's issuer is spelled correctly, and that pachd reaches it and trusts its CA; it reads a new CA only at a restart, so restart it. If that does not help, repeat muster cluster enroll, which repairs the login and its OIDC client. If you have enrolled the cluster by hand, repeat that."),
    (Kind::LicenseServer, "license-server", "Give the agent an address of Muster that pachd reaches. If you have enrolled the cluster by hand, repeat that with --enterprise-server-address."),
    (Kind::Roles, "roles", "Correct the policy or the role that muster cluster describe lists as drift."),
    (Kind::Settings, "settings", "Correct the addresses or the token that the agent was given, and check that the agent and pachd reach them."),
];

pub fn name(kind: Kind) -> &'static str {
    CONDITIONS.iter().find(|(other, ..)| *other == kind).map_or("", |(_, name, _)| name)
}

pub fn named(name: &str) -> Option<Kind> {
    CONDITIONS.iter().find(|(_, other, _)| *other == name).map(|(kind, ..)| *kind)
}

pub fn remedy(kind: Kind) -> Option<&'static str> {
    CONDITIONS.iter().find(|(other, ..)| *other == kind).map(|(.., remedy)| *remedy)
}
