//! The types of connectors. The stored name stays as the administrator has given it.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectorType {
    Ldap,
    Oidc,
    Saml,
    Microsoft,
    Google,
    Github,
    Gitlab,
    Oauth,
    Gitea,
    Bitbucket,
    Linkedin,
    Openshift,
    Keystone,
    Crowd,
    Authproxy,
    MockCallback,
    MockPassword,
}

impl ConnectorType {
    /// Parses the name that Dex uses for a type. None if the type is unknown.
    pub fn parse(name: &str) -> Option<ConnectorType> {
        Some(match name {
            "ldap" => Self::Ldap,
            "oidc" => Self::Oidc,
            "saml" | "samlExperimental" => Self::Saml,
            "microsoft" => Self::Microsoft,
            "google" => Self::Google,
            "github" => Self::Github,
            "gitlab" => Self::Gitlab,
            "oauth" => Self::Oauth,
            "gitea" => Self::Gitea,
            "bitbucket-cloud" => Self::Bitbucket,
            "linkedin" => Self::Linkedin,
            "openshift" => Self::Openshift,
            "keystone" => Self::Keystone,
            "atlassian-crowd" => Self::Crowd,
            "authproxy" => Self::Authproxy,
            "mockCallback" => Self::MockCallback,
            "mockPassword" => Self::MockPassword,
            _ => return None,
        })
    }
}
