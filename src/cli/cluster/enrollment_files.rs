//! `muster cluster enroll`: writes the files with which a cluster's agent enrolls it.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_base::secrets::entropy;
use muster_proto::v1::{
    CreateEnrollmentTokenRequest, CreateEnrollmentTokenResponse, EnrollmentToken,
};
use muster_views::enrollment::{ClusterSetup, ClusterUrl, Kubernetes, Platform, folder_of};
use serde::Serialize;

use super::enroll::{Attributes, redirect_uri};
use super::fleet_failure;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, read_token};
use crate::installation::files;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct WriteFiles {
    /// The name that the cluster has in Muster.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Where users reach the cluster: `https://HOST` of Pachyderm's proxy, or `grpc[s]://HOST:PORT` of pachd.
    #[arg(long)]
    url: ClusterUrl,
    #[command(flatten)]
    attributes: Attributes,
    /// Redirect URI of the cluster's login. Default: `/authorization-code/callback` at the proxy, or on port
    /// 30657 of pachd.
    #[arg(long, value_name = "URI", value_parser = redirect_uri)]
    redirect: Option<String>,
    /// Replace a login that uses another identity provider, such as the one of Pachyderm's chart.
    #[arg(long)]
    replace_login: bool,
    /// File with the cluster's root token. It is needed only if `pachctl` has activated auth.
    #[arg(long, value_name = "FILE")]
    root_token_file: Option<PathBuf>,
    /// For a cluster without Kubernetes: the address at which the agent reaches pachd.
    #[arg(long, value_name = "ADDRESS")]
    #[arg(conflicts_with_all = ["namespace", "kube_context", "release", "image", "pachd_tls_secret"])]
    pachd: Option<Address>,
    /// Namespace of Pachyderm. Default: that of the kubectl context.
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// The kubectl context of the cluster. Default: the current one.
    #[arg(long, value_name = "NAME")]
    kube_context: Option<String>,
    /// Helm release of Pachyderm. Default: pachyderm.
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// Image of the agent. Default: that of the replicas.
    #[arg(long)]
    image: Option<String>,
    /// The value `pachd.tls.secretName`, if pachd has a certificate. Muster's CA is added to that Secret.
    #[arg(long, value_name = "NAME")]
    pachd_tls_secret: Option<String>,
    /// Directory for the files. Default: `muster-ID`.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct WrittenJson<'a> {
    id: &'a str,
    token_id: &'a str,
    files: Vec<PathBuf>,
    commands: &'a [String],
}

impl WriteFiles {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let folder = self.out.clone().unwrap_or_else(|| folder_of(&self.id).into());
        let root_token = self.root_token(&folder)?;
        let server = self.remote.connect(invocation).await?;

        let token = EnrollmentToken {
            cluster: self.id.clone(),
            reusable: true,
            ..self.attributes.token(&server).await
        };
        let request = CreateEnrollmentTokenRequest { token: Some(token), ttl: None };
        let created = server.call(server.management().create_enrollment_token(request)).await;
        let created = created
            .map_err(|status| fleet_failure(&server, "cannot create a token at", &status))?;
        if created.issuer.is_empty() {
            return Err(Failure::new(
                "Muster has no identity provider, through which users could sign in",
            )
            .hint("muster auth activate --enterprise"));
        }

        let (address, ca_cert) = way_to(&server, &created);
        let pachd = self.pachd.as_ref().map(Address::to_string);
        let setup = ClusterSetup {
            id: &self.id,
            url: &self.url,
            created: &created,
            server: &address,
            ca_cert,
            root_token: &root_token,
            redirect: self.redirect.as_deref().unwrap_or_default(),
            replace_login: self.replace_login,
            platform: match &pachd {
                Some(pachd) => Platform::Host { pachd },
                None => Platform::Kubernetes(self.kubernetes(&created)),
            },
        };

        if !folder.exists() {
            files::write(&folder.join(".gitignore"), "*\n")?;
        }
        let mut paths = Vec::new();
        for file in setup.files() {
            files::write(&folder.join(file.name), file.text)?;
            paths.push(folder.join(file.name));
        }

        let commands = setup.commands(&folder.to_string_lossy());
        let token_id = created.token.as_ref().map_or("", |token| &token.id);
        let mut lines = vec![format!("Wrote the files for {} to {}.", self.id, folder.display())];
        lines.extend(setup.remarks());
        lines.push(
            if pachd.is_some() { "On the cluster's host, run:" } else { "Apply them with:" }
                .to_owned(),
        );
        lines.extend(commands.iter().map(|command| format!("  {command}")));
        lines.extend(setup.last_step());
        let json = WrittenJson { id: &self.id, token_id, files: paths, commands: &commands };
        self.remote.output.print(|| output::lines(lines), || json)
    }

    /// On a host, the file in the folder may be the only copy, so it is never replaced.
    fn root_token(&self, folder: &Path) -> Result<String, Failure> {
        let given = self.root_token_file.as_deref().map(read_token).transpose()?;
        if self.pachd.is_none() {
            return Ok(given.unwrap_or_default());
        }

        let file = folder.join("root-token");
        let kept = file.exists().then(|| read_token(&file)).transpose()?;
        if kept.is_some() && given.is_some() && kept != given {
            return Err(Failure::new(format!("{} has another root token", file.display()))
                .hint("if the cluster does not accept that one, delete the file"));
        }
        Ok(kept.or(given).unwrap_or_else(entropy::uuid))
    }

    fn kubernetes<'a>(&'a self, created: &'a CreateEnrollmentTokenResponse) -> Kubernetes<'a> {
        Kubernetes {
            image: self.image.as_deref().unwrap_or(&created.agent_image),
            context: self.kube_context.as_deref().unwrap_or_default(),
            namespace: self.namespace.as_deref().unwrap_or_default(),
            release: self.release.as_deref().unwrap_or_default(),
            pachd_tls_secret: self.pachd_tls_secret.as_deref().unwrap_or_default(),
        }
    }
}

/// The address of Muster for a cluster, and its private CA. This command may reach Muster in another way, as
/// through a port forward or in one of its pods.
fn way_to<'a>(server: &'a Server, created: &'a CreateEnrollmentTokenResponse) -> (String, &'a str) {
    let own = server.address.to_string();
    if !created.shared_address.is_empty() && created.shared_address != own {
        return (created.shared_address.clone(), &created.ca_cert);
    }
    let ca_cert = match &server.roots {
        TrustedCertificates::Pem(pem) | TrustedCertificates::SystemAnd(pem) => pem,
        // This machine may trust the installation's CA, which the cluster does not.
        TrustedCertificates::System | TrustedCertificates::Pinned(_) => &created.ca_cert,
    };
    (own, ca_cert)
}
