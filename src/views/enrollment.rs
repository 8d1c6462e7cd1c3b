//! What the holder of an enrollment token pastes, so that a cluster enrolls itself.

use muster_proto::v1::EnrollmentToken;

use crate::shell::quote;

pub const ID_PLACEHOLDER: &str = "CLUSTER_ID";

pub struct AgentSetup<'a> {
    /// Empty if the token is for any new cluster.
    pub cluster: &'a str,
    /// The address at which the cluster reaches Muster.
    pub server: &'a str,
    pub has_private_ca: bool,
}

pub struct Step {
    pub explanation: &'static str,
    pub to_paste: String,
}

impl AgentSetup<'_> {
    /// The steps expect the token in the file `enrollment-token`.
    pub fn steps(&self) -> Vec<Step> {
        let mut steps = vec![Step {
            explanation: "Use one folder for each cluster. In the namespace of pachd, save the \
                          cluster's root token, or generate one \
                          for a new cluster. Keep this file, because the values below delete the \
                          Secret pachyderm-auth:",
            to_paste: "test -s root-token || kubectl get secret pachyderm-auth --ignore-not-found \
                       -o 'jsonpath={.data.root-token}' | base64 -d > root-token\n\
                       test -s root-token || openssl rand -hex 32 > root-token"
                .to_owned(),
        }];

        if self.has_private_ca {
            steps.push(Step {
                explanation: "Save Muster's CA certificate as ca.crt, and give it to pachd:",
                to_paste: "kubectl create secret generic muster-ca --from-file=ca.crt".to_owned(),
            });
        }
        steps.push(Step {
            explanation: "Give Pachyderm's chart these values:",
            to_paste: self.pachyderm_values(),
        });

        steps.push(Step {
            explanation: "Install the agent. IMAGE is your image of Muster, and CLUSTER_URL is where \
                          users reach the cluster, such as https://pachyderm.example:",
            to_paste: self.kubernetes_commands().join("\n"),
        });
        steps.push(Step {
            explanation: "Or run the agent without Kubernetes:",
            to_paste: self.agent_command(),
        });
        steps
    }

    pub fn pachyderm_values(&self) -> String {
        let mut lines = vec![
            "pachd:",
            "  activateAuth: false",
            "  activateEnterpriseMember: false",
            "  enterpriseLicenseKey: \"\"",
            "  enterpriseLicenseKeySecretName: \"\"",
        ];
        if self.has_private_ca {
            lines.extend([
                "  tls: {enabled: true, secretName: muster-ca}",
                "global:",
                "  customCaCerts: true",
            ]);
        }
        lines.join("\n")
    }

    pub fn kubernetes_commands(&self) -> [String; 2] {
        let mut secret = "kubectl create secret generic muster-agent --from-file=enrollment-token \
                          --from-file=root-token"
            .to_owned();
        let mut install = format!(
            "helm install muster-agent deploy/helm/muster-agent --set image.repository=IMAGE {} {} \
             --set enrollment.url=CLUSTER_URL --wait",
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

pub fn uses_text(token: &EnrollmentToken) -> String {
    if token.reusable {
        return format!("{}, reusable", token.uses);
    }
    format!("{} of {}", token.uses, token.max_uses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_stays_text_and_a_private_ca_reaches_both_charts() {
        let setup =
            AgentSetup { cluster: "a,b $x", server: "grpcs://m.example:443", has_private_ca: true };
        let [secret, install] = setup.kubernetes_commands();
        assert!(secret.ends_with("--from-file=ca.crt"), "{secret}");
        assert!(install.contains("--set-literal 'enrollment.id=a,b $x'"), "{install}");
        assert!(setup.agent_command().contains("--ca-cert ca.crt --id='a,b $x'"));
        assert!(setup.pachyderm_values().contains("customCaCerts: true"));
    }
}
