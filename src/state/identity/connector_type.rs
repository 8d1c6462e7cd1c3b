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
    /// Jobs of a CI platform or of Kubernetes. No person signs in through it.
    Job,
    MockCallback,
    MockPassword,
}

impl ConnectorType {
    /// Parses the name of a type, which is that of Dex where it has the type. None if the type is unknown.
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
            "job" => Self::Job,
            "mockCallback" => Self::MockCallback,
            "mockPassword" => Self::MockPassword,
            _ => return None,
        })
    }
}
