//! What the holder of an enrollment token pastes, so that a cluster enrolls itself.

use muster_proto::v1::EnrollmentToken;

use crate::shell::quote;

pub const ID_PLACEHOLDER: &str = "CLUSTER_ID";

/// The path to which a login returns in Pachyderm's Console.
pub const CONSOLE_CALLBACK: &str = "/oauth/callback/?inline=true";

/// With `pachd.rootTokenSecretName`, the root token is not in the usual Secret, so pachd's deployment is asked.
const SAVE_SECRETS: &str = "\
secret=$(kubectl get deployment pachd --ignore-not-found -o 'jsonpath={..env[?(@.name==\"AUTH_ROOT_TOKEN\")]..secretKeyRef.name}')
test -s root-token || kubectl get secret \"${secret:-pachyderm-auth}\" --ignore-not-found -o 'jsonpath={.data.root-token}' | base64 -d > root-token
test -s root-token || echo 'No root token was found. Check the namespace. Only for a cluster without auth, run: openssl rand -hex 32 > root-token'
test -s console-secret || openssl rand -hex 32 | tr -d '\\n' > console-secret";

/// Console 2.7 mounts `tls.crt` of this Secret. Without a key, pachd ignores that file.
const STORE_CA: &str =
    "kubectl create secret generic muster-ca --from-file=ca.crt --from-file=tls.crt=ca.crt";

/// The ID of the OIDC client of a cluster's Console.
pub fn console_client(cluster: &str) -> String {
    format!("{cluster}-console")
}

pub struct AgentSetup<'a> {
    /// Empty if the token is for any new cluster.
    pub cluster: &'a str,
    /// The address at which the cluster reaches Muster.
    pub server: &'a str,
    /// Empty if Muster has no identity provider.
    pub issuer: &'a str,
    pub has_private_ca: bool,
}

/// Step 1 is to save the token, which the guide, the command and the console each word differently.
pub const FIRST_STEP_NUMBER: usize = 2;

pub struct Step {
    /// Names of files, commands and placeholders are in backticks.
    pub explanation: &'static str,
    pub to_paste: String,
}

impl AgentSetup<'_> {
    /// The steps expect the token in the file `enrollment-token`. Those up to 5 are the common case,
    /// and the explanations refer to each other by number.
    pub fn steps(&self) -> Vec<Step> {
        let [secret, install] = self.kubernetes_commands();
        vec![
            Step {
                explanation: "Work in a separate directory for each cluster, with `kubectl` set \
                              to pachd's namespace. Save the cluster's root token, and generate \
                              a secret for Pachyderm's Console. If you activated auth with \
                              `pachctl`, first write the token into the file `root-token` \
                              yourself. Keep that file, because the values below delete the \
                              Secret `pachyderm-auth`:",
                to_paste: SAVE_SECRETS.to_owned(),
            },
            self.storing_step(secret),
            Step {
                explanation: "Upgrade Pachyderm's chart with these values in addition to yours. \
                              With an external Postgres, take step 6 first. `CLUSTER_URL` is \
                              where users reach the cluster, such as \
                              `https://pachyderm.example`:",
                to_paste: self.pachyderm_values(),
            },
            Step {
                explanation: "Install the agent, which enrolls the cluster. `IMAGE` is your \
                              image of Muster. Outside of Muster's repository, give the path of \
                              the release's chart instead. If the cluster's users sign in \
                              through another provider, add `--set \
                              enrollment.replaceLogin=true`:",
                to_paste: install,
            },
            Step {
                explanation: "Only with an external Postgres: create the database `dex` before \
                              step 4, or pachd does not start. Members of an enterprise server \
                              often lack it. Run this as the administrator of Postgres, with \
                              pachd's user as `PACHD_USER`:",
                to_paste: "CREATE DATABASE dex OWNER PACHD_USER;".to_owned(),
            },
            Step {
                explanation: "Only without Kubernetes: run this command instead of step 5. Add \
                              `--replace-login` if users sign in through another provider, and \
                              `--console-secret-file console-secret` for Pachyderm's Console:",
                to_paste: self.agent_command(),
            },
        ]
    }

    fn storing_step(&self, secret: String) -> Step {
        if !self.has_private_ca {
            return Step { explanation: "Store the secrets:", to_paste: secret };
        }
        Step {
            explanation: "Save Muster's CA certificate as `ca.crt`, and store it with the \
                          secrets. If pachd already has a TLS Secret, add `ca.crt` to that one \
                          instead of creating `muster-ca`, and use its name in the values below. \
                          If Pachyderm's proxy has a TLS Secret, also append the certificate to \
                          its `tls.crt`:",
            to_paste: format!("{secret}\n{STORE_CA}"),
        }
    }

    /// All steps for a terminal. The explanations have no backticks, which a shell could execute.
    pub fn steps_text(&self) -> String {
        let mut text = "\n# 1. Save the token in the file enrollment-token.\n".to_owned();
        for (number, step) in (FIRST_STEP_NUMBER..).zip(self.steps()) {
            let heading = format!("# {number}. {}", step.explanation.replace('`', ""));
            text.extend(["\n", heading.as_str(), "\n", step.to_paste.as_str(), "\n"]);
        }
        text
    }

    pub fn pachyderm_values(&self) -> String {
        let mut lines = vec![
            "pachd:".to_owned(),
            "  activateAuth: false".to_owned(),
            "  activateEnterpriseMember: false".to_owned(),
            "  enterpriseLicenseKey: \"\"".to_owned(),
            "  enterpriseLicenseKeySecretName: \"\"".to_owned(),
            // pachd exits if it has this secret without a license.
            "  enterpriseSecret: \"\"".to_owned(),
            "  enterpriseSecretSecretName: \"\"".to_owned(),
            format!("  oauthClientID: {}", yaml_text(self.id())),
        ];
        if self.has_private_ca {
            lines.push("  tls: {enabled: true, secretName: muster-ca}".to_owned());
            lines.push("global:\n  customCaCerts: true".to_owned());
        }
        lines.extend(self.console_values());
        lines.join("\n")
    }

    fn console_values(&self) -> [String; 8] {
        let issuer = if self.issuer.is_empty() { "ISSUER" } else { self.issuer };
        // The scheme, the empty part between its slashes, and the host.
        let origin: Vec<&str> = issuer.split('/').take(3).collect();
        [
            "oidc:".to_owned(),
            format!("  issuerURI: {}", yaml_text(issuer)),
            "console:".to_owned(),
            "  config:".to_owned(),
            format!("    oauthClientID: {}", yaml_text(&console_client(self.id()))),
            "    oauthClientSecretSecretName: muster-agent".to_owned(),
            format!("    oauthRedirectURI: CLUSTER_URL{CONSOLE_CALLBACK}"),
            format!("    reactAppRuntimeIssuerURI: {}", yaml_text(&origin.join("/"))),
        ]
    }

    pub fn kubernetes_commands(&self) -> [String; 2] {
        let mut secret = "kubectl create secret generic muster-agent --from-file=enrollment-token \
                          --from-file=root-token --from-file=OAUTH_CLIENT_SECRET=console-secret"
            .to_owned();
        let mut install = format!(
            "helm install muster-agent deploy/helm/muster-agent --set image.repository=IMAGE {} {} \
             --set enrollment.url=CLUSTER_URL --set enrollment.console=true --wait",
            helm_value("server.address", self.server),
            helm_value("enrollment.id", self.id()),
        );
        if self.has_private_ca {
            secret.push_str(" --from-file=ca.crt");
            install.push_str(" --set server.caCertKey=ca.crt");
        }
        [secret, install]
    }

    pub fn agent_command(&self) -> String {
        let ca = if self.has_private_ca { " --ca-cert ca.crt" } else { "" };
        format!(
            "muster agent --enterprise-server {}{ca} --id={} --url CLUSTER_URL --cluster PACHD_ADDRESS \
             --enrollment-token-file enrollment-token --root-token-file root-token --listen 127.0.0.1:0",
            quote(self.server),
            quote(self.id()),
        )
    }

    fn id(&self) -> &str {
        if self.cluster.is_empty() { ID_PLACEHOLDER } else { self.cluster }
    }
}

/// Unlike `--set`, this flag leaves commas and numbers as they are.
fn helm_value(key: &str, value: &str) -> String {
    format!("--set-literal {}", quote(&format!("{key}={value}")))
}

fn yaml_text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// What a lock has done to the user's reusable tokens; none if there were none.
pub fn ended_tokens_text(tokens: &[EnrollmentToken]) -> Option<String> {
    (!tokens.is_empty()).then(|| format!(
        "the user's enrollment tokens were revoked: {}; whoever holds one needs a new token to enroll, or to \
         recover from a lost volume",
        token_names(tokens)
    ))
}

/// Such as `1f2e for lab, 9a0b for any cluster`.
pub fn token_names(tokens: &[EnrollmentToken]) -> String {
    let name = |it: &EnrollmentToken| {
        format!("{} for {}", it.id, if it.cluster.is_empty() { "any cluster" } else { &it.cluster })
    };
    tokens.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub fn uses_text(token: &EnrollmentToken) -> String {
    if token.suspended {
        return format!("{}, suspended", token.uses);
    }
    if token.reusable {
        return format!("{}, reusable", token.uses);
    }
    format!("{} of {}", token.uses, token.max_uses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_are_numbered_without_gaps_and_start_with_the_common_case() {
        for has_private_ca in [false, true] {
            let setup = AgentSetup { cluster: "a", server: "m:443", issuer: "", has_private_ca };
            let text = setup.steps_text();

            let headings: Vec<&str> = text.lines().filter(|it| it.starts_with("# ")).collect();
            assert_eq!(headings.len(), 7, "{text}");
            for (number, heading) in (1_usize..).zip(headings) {
                assert!(heading.starts_with(&format!("# {number}. ")), "{text}");
            }
            assert!(text.contains("# 2. Work in a separate directory"), "{text}");
            for start in ["4. Upgrade", "5. Install", "6. Only with an external", "7. Only without"]
            {
                assert!(text.contains(&format!("# {start}")), "{text}");
            }
            assert_eq!(text.contains(STORE_CA), has_private_ca, "{text}");
            assert!(!text.contains('`'), "{text}");
        }
    }

    #[test]
    fn an_id_stays_text_and_a_private_ca_reaches_both_charts() {
        let setup = AgentSetup {
            cluster: "a,b $x",
            server: "grpcs://m.example:443",
            issuer: "https://m.example/dex",
            has_private_ca: true,
        };
        let [secret, install] = setup.kubernetes_commands();
        assert!(secret.ends_with("--from-file=ca.crt"), "{secret}");
        assert!(install.contains("--set-literal 'enrollment.id=a,b $x'"), "{install}");
        assert!(setup.agent_command().contains("--ca-cert ca.crt --id='a,b $x'"));
        let values = setup.pachyderm_values();
        assert!(values.contains("customCaCerts: true"), "{values}");
        assert!(values.contains("    oauthClientID: 'a,b $x-console'\n"), "{values}");
        assert!(values.ends_with("reactAppRuntimeIssuerURI: 'https://m.example'"), "{values}");
    }
}
