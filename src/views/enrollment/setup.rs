//! Everything that one cluster needs for its enrollment: files, and the commands that apply them.

use muster_base::net::address::Address;
use muster_proto::v1::CreateEnrollmentTokenResponse;
use serde_json::json;

use super::{ClusterUrl, console_client, repetition};
use crate::shell::quote;

/// The Secrets that the agent's chart creates.
const AGENT_SECRET: &str = "muster-agent-enrollment";
const CA_SECRET: &str = "muster-agent-ca";

const AGENT_VALUES: &str = "agent.yaml";
const PACHYDERM_VALUES: &str = "pachyderm.yaml";
const CA_PATCH: &str = "ca-patch.yaml";
const PACHD_PATCH: &str = "pachd-ca.yaml";
const CONSOLE_PATCH: &str = "console-ca.yaml";
const CA: &str = "ca.crt";

/// Where pachd receives the browser after a login, without a proxy.
pub const LOGIN_PORT: u16 = 30657;

pub struct ClusterSetup<'a> {
    pub id: &'a str,
    pub url: &'a ClusterUrl,
    pub created: &'a CreateEnrollmentTokenResponse,
    /// The address at which the cluster reaches Muster.
    pub server: &'a str,
    /// Empty for a public CA.
    pub ca_cert: &'a str,
    /// On Kubernetes, the agent's chart finds or generates an empty one.
    pub root_token: &'a str,
    /// Empty for the one that follows from the URL.
    pub redirect: &'a str,
    pub replace_login: bool,
    pub platform: Platform<'a>,
}

pub enum Platform<'a> {
    Kubernetes(Kubernetes<'a>),
    Host { pachd: &'a str },
}

/// Empty fields have their defaults.
#[derive(Default)]
pub struct Kubernetes<'a> {
    /// With a tag or a digest, or only the repository.
    pub image: &'a str,
    pub context: &'a str,
    pub namespace: &'a str,
    /// The Helm release of Pachyderm.
    pub release: &'a str,
    /// The Secret with pachd's own certificate.
    pub pachd_tls_secret: &'a str,
}

pub struct File {
    pub name: &'static str,
    pub text: String,
}

/// The usual directory for the files of a cluster.
pub fn folder_of(id: &str) -> String {
    format!("muster-{}", id.replace(|c: char| !c.is_alphanumeric() && !"-_.".contains(c), "_"))
}

impl ClusterSetup<'_> {
    pub fn files(&self) -> Vec<File> {
        let mut files = Vec::new();
        let mut add =
            |name, text: String| files.push(File { name, text: format!("{}\n", text.trim_end()) });
        match &self.platform {
            Platform::Kubernetes(kubernetes) => {
                add(AGENT_VALUES, self.agent_values(kubernetes));
                add(PACHYDERM_VALUES, self.pachyderm_values(kubernetes));
                if !self.ca_cert.is_empty() {
                    add(PACHD_PATCH, pachd_patch());
                    add(CONSOLE_PATCH, console_patch());
                }
                if self.needs_patch(kubernetes) {
                    add(CA_PATCH, format!("stringData:\n  muster-ca.crt: {}", json!(self.ca_cert)));
                }
            }
            Platform::Host { .. } => {
                add("enrollment-token", self.created.secret.clone());
                add("root-token", self.root_token.to_owned());
            }
        }
        if !self.ca_cert.is_empty() {
            add(CA, self.ca_cert.to_owned());
        }
        files
    }

    /// The commands in their order, for files in `folder`. Each but the last ends with `&&`: Pachyderm's
    /// values delete the root token, which the agent's chart must have copied by then.
    pub fn commands(&self, folder: &str) -> Vec<String> {
        let file = |name: &str| quote(&format!("{folder}/{name}"));
        let kubernetes = match &self.platform {
            Platform::Kubernetes(kubernetes) => kubernetes,
            Platform::Host { pachd } => return vec![self.agent_command(pachd, file)],
        };

        let place = |context_flag| {
            flag(context_flag, kubernetes.context) + &flag("--namespace", kubernetes.namespace)
        };
        let helm = place("--kube-context");
        let release =
            quote(if kubernetes.release.is_empty() { "pachyderm" } else { kubernetes.release });
        let mut commands = vec![format!(
            "helm upgrade --install muster-agent deploy/helm/muster-agent{helm} -f {} &&",
            file(AGENT_VALUES)
        )];
        if self.needs_patch(kubernetes) {
            let secret = quote(kubernetes.pachd_tls_secret);
            commands.push(format!(
                "kubectl patch secret {secret}{} --patch-file {} &&",
                place("--context"),
                file(CA_PATCH)
            ));
        }
        // With local storage, each upgrade would choose another directory, and so lose all files.
        commands.push(format!(
            "disk=$(kubectl get deployment pachd{} \
             -o 'jsonpath={{.spec.template.spec.volumes[?(@.name==\"pach-disk\")].hostPath.path}}') &&",
            place("--context")
        ));
        // Without a version, Helm would also upgrade Pachyderm to its latest release.
        let upgrade = format!(
            "helm upgrade {release} pachyderm/pachyderm{helm} --reuse-values -f {} \
             --set-string \"pachd.storage.local.hostPath=${{disk%pachd}}\" \
             --version \"$(helm get metadata {release}{helm} | sed -n 's/^VERSION: //p')\"",
            file(PACHYDERM_VALUES)
        );
        if self.ca_cert.is_empty() {
            commands.push(upgrade);
            return commands;
        }

        // Helm keeps the fields that a patch adds, as long as they are not in the chart's manifest.
        let kubectl = place("--context");
        commands.push(format!("{upgrade} &&"));
        commands.push(format!(
            "for it in $(kubectl get deployment pachd console{kubectl} --ignore-not-found -o name); \
             do kubectl patch \"$it\"{kubectl} --patch-file {}\"${{it#*/}}-ca.yaml\"; done",
            file("")
        ));
        commands
    }

    /// What must follow the commands, so that the enrollment lasts.
    pub fn last_step(&self) -> Option<String> {
        matches!(self.platform, Platform::Kubernetes(_)).then(|| {
            format!(
                "Last, add {PACHYDERM_VALUES} to your own values for Pachyderm, or its next upgrade undoes the \
                 enrollment. With local storage, also add the value pachd.storage.local.hostPath that the upgrade has set."
            )
        })
    }

    /// What to know, and to do, before the commands.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = repetition::remarks(self.created, self.url);
        if !self.created.existing.as_ref().is_some_and(|cluster| cluster.auth_enabled) {
            remarks.push(
                "If the cluster has no auth yet, this turns it on, which stops every program without a token."
                    .to_owned(),
            );
        }
        if matches!(self.platform, Platform::Kubernetes(_)) && !self.ca_cert.is_empty() {
            remarks.push(
                "The last command makes pachd and Pachyderm's Console trust Muster's CA."
                    .to_owned(),
            );
        }
        match &self.platform {
            Platform::Kubernetes(kubernetes) if kubernetes.image.is_empty() => remarks.push(format!(
                "Unless the chart is from a published release, first set image.repository in {AGENT_VALUES}."
            )),
            Platform::Host { .. } if !self.ca_cert.is_empty() => {
                remarks.push(format!("pachd must trust {CA}, for example through SSL_CERT_FILE."));
            }
            Platform::Kubernetes(_) | Platform::Host { .. } => (),
        }
        remarks
    }

    /// pachd serves the port of its login only without TLS, even if it has a certificate.
    fn redirect_with(&self, kubernetes: &Kubernetes<'_>) -> String {
        if let Address::Tcp { host, .. } = &self.url.address
            && self.redirect.is_empty()
            && self.url.proxy.is_none()
            && !kubernetes.pachd_tls_secret.is_empty()
        {
            let login = Address::Tcp { host: host.clone(), port: LOGIN_PORT, secured: false };
            return format!("{}/authorization-code/callback", login.uri());
        }
        self.redirect.to_owned()
    }

    fn needs_patch(&self, kubernetes: &Kubernetes<'_>) -> bool {
        !self.ca_cert.is_empty() && !kubernetes.pachd_tls_secret.is_empty()
    }

    fn agent_command(&self, pachd: &str, file: impl Fn(&str) -> String) -> String {
        let mut command = format!(
            "muster agent --enterprise-server {} --id={} --url {} --cluster {} --enrollment-token-file {} \
             --root-token-file {} --record {} --listen 127.0.0.1:0",
            quote(self.server),
            quote(self.id),
            quote(&self.url.to_string()),
            quote(pachd),
            file("enrollment-token"),
            file("root-token"),
            file("record.json"),
        );
        if !self.ca_cert.is_empty() {
            command = format!("{command} --ca-cert {}", file(CA));
        }
        command.push_str(&flag("--redirect", self.redirect));
        if self.replace_login {
            command.push_str(" --replace-login");
        }
        command
    }

    /// A string in JSON is also one in YAML.
    fn agent_values(&self, kubernetes: &Kubernetes<'_>) -> String {
        let (repository, version) = split_image(kubernetes.image);
        let mut lines = vec![
            "# Values for the chart muster-agent. Keep them out of Git, because they have a token."
                .to_owned(),
            "enrollment:".to_owned(),
            format!("  id: {}", json!(self.id)),
            format!("  url: {}", json!(self.url.to_string())),
            format!("  redirect: {}", json!(self.redirect_with(kubernetes))),
            "  console: true".to_owned(),
            format!("  replaceLogin: {}", self.replace_login),
            "credentials:".to_owned(),
            format!("  enrollmentToken: {}", json!(self.created.secret)),
            "  # Only if pachctl has activated auth. Otherwise the chart copies or generates it."
                .to_owned(),
            format!("  rootToken: {}", json!(self.root_token)),
            "server:".to_owned(),
            format!("  address: {}", json!(self.server)),
        ];
        if !self.ca_cert.is_empty() {
            lines.push("  caCert: |".to_owned());
            lines.extend(self.ca_cert.lines().map(|line| format!("    {line}")));
        }
        if self.needs_patch(kubernetes) {
            lines.push(format!("pachd:\n  tlsSecret: {}", json!(kubernetes.pachd_tls_secret)));
        }
        if !repository.is_empty() {
            lines.push(format!("image:\n  repository: {}", json!(repository)));
            lines.extend(version.map(|(key, text)| format!("  {key}: {}", json!(text))));
        }
        lines.join("\n")
    }

    fn pachyderm_values(&self, kubernetes: &Kubernetes<'_>) -> String {
        let mut lines = vec![
            "# Values for Pachyderm's chart. Add them to yours, or its next upgrade undoes the enrollment.".to_owned(),
            "pachd:".to_owned(),
            "  activateAuth: false".to_owned(),
            "  # pachd then needs its database dex, also in an external Postgres.".to_owned(),
            "  activateEnterpriseMember: false".to_owned(),
            "  enterpriseLicenseKey: \"\"".to_owned(),
            "  enterpriseLicenseKeySecretName: \"\"".to_owned(),
            // pachd exits if it has this secret without a license.
            "  enterpriseSecret: \"\"".to_owned(),
            "  enterpriseSecretSecretName: \"\"".to_owned(),
            format!("  oauthClientID: {}", json!(self.id)),
        ];
        if !self.ca_cert.is_empty() {
            if kubernetes.pachd_tls_secret.is_empty() {
                lines.push(format!("  tls: {{enabled: true, secretName: {CA_SECRET}}}"));
            }
            lines.push("global:\n  customCaCerts: true".to_owned());
        }

        let issuer = &self.created.issuer;
        // The scheme, the empty part between its slashes, and the host.
        let origin: Vec<&str> = issuer.split('/').take(3).collect();
        lines.extend([
            format!("oidc:\n  issuerURI: {}", json!(issuer)),
            "console:\n  config:".to_owned(),
            format!("    oauthClientID: {}", json!(console_client(self.id))),
            format!("    oauthClientSecretSecretName: {AGENT_SECRET}"),
            format!("    oauthRedirectURI: {}", json!(self.url.console_redirect())),
            format!("    reactAppRuntimeIssuerURI: {}", json!(origin.join("/"))),
        ]);
        lines.join("\n")
    }
}

/// Go reads this directory beside the image's own certificates, so pachd needs no variable that the chart
/// could remove.
fn pachd_patch() -> String {
    ca_patch(
        "pachd",
        "volumeMounts: [{name: muster-ca, mountPath: /etc/pki/tls/certs, readOnly: true}]",
    )
}

/// The chart may set `NODE_EXTRA_CA_CERTS`, and the next upgrade would then conflict with a patch of it.
fn console_patch() -> String {
    let fields = format!(
        "env:
        - {{name: NODE_OPTIONS, value: --use-openssl-ca}}
        - {{name: SSL_CERT_FILE, value: /muster-ca/{CA}}}
        volumeMounts: [{{name: muster-ca, mountPath: /muster-ca, readOnly: true}}]"
    );
    ca_patch("console", &fields)
}

fn ca_patch(container: &str, fields: &str) -> String {
    format!(
        "# Makes {container} trust Muster's CA. An upgrade of Pachyderm keeps this patch.
spec:
  template:
    spec:
      containers:
      - name: {container}
        {fields}
      volumes:
      - name: muster-ca
        secret: {{secretName: {CA_SECRET}, items: [{{key: {CA}, path: {CA}}}]}}"
    )
}

/// Empty for an empty value.
fn flag(name: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!(" {name} {}", quote(value)) }
}

/// The repository, and the chart's value for the rest. The tag of this release is left out, so that a later
/// chart brings its own.
fn split_image(image: &str) -> (&str, Option<(&'static str, &str)>) {
    if let Some((repository, digest)) = image.split_once('@') {
        return (repository, Some(("digest", digest)));
    }
    match image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((repository, env!("CARGO_PKG_VERSION"))) => (repository, None),
        Some((repository, tag)) => (repository, Some(("tag", tag))),
        None => (image, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(ca_cert: &str, platform: Platform<'_>) -> (Vec<File>, Vec<String>) {
        let created = CreateEnrollmentTokenResponse {
            secret: "token".to_owned(),
            issuer: "https://m.example/dex".to_owned(),
            ..CreateEnrollmentTokenResponse::default()
        };
        let setup = ClusterSetup {
            id: "a,\"b $x",
            url: &"https://a.example".parse().unwrap(),
            created: &created,
            server: "grpcs://m.example:443",
            ca_cert,
            root_token: "",
            redirect: "",
            replace_login: false,
            platform,
        };
        (setup.files(), setup.commands("my files"))
    }

    fn names(files: &[File]) -> Vec<&str> {
        files.iter().map(|file| file.name).collect()
    }

    #[test]
    fn only_the_steps_that_apply_are_given_and_an_id_stays_text() {
        let (files, commands) = written("", Platform::Kubernetes(Kubernetes::default()));
        assert_eq!((names(&files), commands.len()), (vec![AGENT_VALUES, PACHYDERM_VALUES], 3));
        assert!(files[0].text.contains(r#"  id: "a,\"b $x""#) && !files[1].text.contains("Ca"));
        assert!(commands[0].ends_with("-f 'my files/agent.yaml' &&"), "{commands:?}");

        let (files, commands) = written("PEM", Platform::Kubernetes(Kubernetes::default()));
        assert!(files[1].text.contains(CA_SECRET) && commands.len() == 4);
        assert_eq!(names(&files)[2..], [PACHD_PATCH, CONSOLE_PATCH, CA]);
        assert!(commands[3].ends_with(r#"'my files/'"${it#*/}-ca.yaml"; done"#), "{commands:?}");

        let own_tls = Kubernetes { pachd_tls_secret: "own", ..Kubernetes::default() };
        let (files, commands) = written("PEM", Platform::Kubernetes(own_tls));
        assert!(
            !files[1].text.contains("tls:") && commands[1].starts_with("kubectl patch secret own")
        );

        let (files, commands) = written("PEM", Platform::Host { pachd: "localhost:30650" });
        assert_eq!(
            (names(&files), commands.len()),
            (vec!["enrollment-token", "root-token", CA], 1)
        );
    }

    #[test]
    fn only_the_tag_of_another_release_is_pinned() {
        let own = format!("r.example:5000/m:{}", env!("CARGO_PKG_VERSION"));
        assert_eq!(split_image(&own), ("r.example:5000/m", None));
        assert_eq!(split_image("r.example:5000/m"), ("r.example:5000/m", None));
        assert_eq!(split_image("m:test"), ("m", Some(("tag", "test"))));
        assert_eq!(split_image("m@sha256:0"), ("m", Some(("digest", "sha256:0"))));
    }
}
