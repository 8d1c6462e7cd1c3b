//! `muster cluster ca …`: moves the agents to another CA of Muster's certificates.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use muster_proto::v1::{
    AnnounceCaRequest, AnnouncedCa, ClusterCa, DescribeCaRequest, DescribeCaResponse,
};
use muster_state::secret::token_digest;
use muster_text::{file_name, go_duration, pem};
use serde::Serialize;
use x509_parser::parse_x509_certificate;

use super::fleet_failure;
use crate::client::connect::{Invocation, Server};
use crate::client::poll::Poll;
use crate::client::remote::{Remote, read_roots};
use crate::format::table::{Table, or_dash, properties};
use crate::output::{Exit, Failure};
use crate::tls::PEER_CA_NAME;

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Make the agents trust a new CA for Muster's certificates, in addition to the current one.
    Announce(Announce),
    /// Print the announced CA, and which clusters are ready for it.
    ///
    /// The exit code is 7 if a managed cluster is not ready. The other `cluster ca` commands also print
    /// this status.
    Status(Remote),
    /// Make the agents trust only the announced CA, once Muster uses it.
    Finish(Progress),
    /// Withdraw an announcement that is not finished.
    Cancel(Progress),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("next").required(true).multiple(true)))]
pub(crate) struct Announce {
    /// PEM file of the next CA.
    #[arg(group = "next")]
    file: Option<PathBuf>,
    /// The next certificate is from a public CA.
    #[arg(long, group = "next")]
    public: bool,
    #[command(flatten)]
    progress: Progress,
}

#[derive(Debug, Args)]
pub(crate) struct Progress {
    /// How long to wait for the agents.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration::parse)]
    wait: Duration,
    #[command(flatten)]
    remote: Remote,
}

impl Ca {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let withdrawal = AnnounceCaRequest::default();
        match self {
            Ca::Announce(Announce { file, public, progress }) => {
                let certificates = file.as_deref().map(read_next).transpose()?.unwrap_or_default();
                let request = AnnounceCaRequest { certificates, public, finish: false };
                progress.change(request, invocation).await
            }
            Ca::Status(remote) => {
                let server = remote.connect(invocation).await?;
                Progress { wait: Duration::ZERO, remote }.show(server, invocation).await
            }
            Ca::Finish(progress) => {
                progress.change(AnnounceCaRequest { finish: true, ..withdrawal }, invocation).await
            }
            Ca::Cancel(progress) => progress.change(withdrawal, invocation).await,
        }
    }
}

/// Refuses the files with which all agents would report that they are ready, and then be cut off.
fn read_next(file: &Path) -> Result<String, Failure> {
    let certificates = read_roots(Some(file))?.pem().to_owned();
    for der in pem::certificates(&certificates).unwrap_or_default() {
        let Ok((_, certificate)) = parse_x509_certificate(&der) else { continue };
        let subject = certificate.subject();
        let mistake = if subject.to_string().contains(PEER_CA_NAME) {
            "signs only the certificates between replicas"
        } else if !certificate.is_ca() && subject != certificate.issuer() {
            "is no CA"
        } else {
            continue;
        };
        return Err(Failure::new(format!("{subject} in {} {mistake}", file_name(file)))
            .hint("specify the CA that signs Muster's next certificate, such as api-ca.crt")
            .exit(Exit::Usage));
    }
    Ok(certificates)
}

impl Progress {
    async fn change(
        &self,
        request: AnnounceCaRequest,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let response = server.call(server.management().announce_ca(request)).await;
        response.map_err(|status| {
            fleet_failure(&server, "cannot change the CA announcement at", &status)
        })?;
        self.show(server, invocation).await
    }

    async fn show(&self, server: Server, invocation: &Invocation) -> Result<(), Failure> {
        let fetch = async |server: &Server| {
            server.call(server.management().describe_ca(DescribeCaRequest {})).await
        };
        let failure = "cannot get the announced CA from";
        let poll = Poll { invocation, limit: self.wait, failure };
        let found = poll.until(&server, fetch, |found| found.unready == 0).await?;

        self.remote.output.print(|| description(&found), || description_json(&found))?;
        if found.unready > 0 {
            return Err(Failure::new(format!("{} cluster(s) are not ready", found.unready))
                .hint("if pachd cannot connect to its OIDC issuer, give it the CA and restart it")
                .hint("muster cluster ca status")
                .exit(Exit::Degraded));
        }
        Ok(())
    }
}

/// The subject, the expiry and the start of the fingerprint of each announced CA.
fn authorities(announced: &AnnouncedCa) -> Vec<String> {
    let mut names = Vec::new();
    for der in pem::certificates(&announced.certificates).unwrap_or_default() {
        if let Ok((_, certificate)) = parse_x509_certificate(&der) {
            let fingerprint: String = hex::encode(token_digest(&der)).chars().take(16).collect();
            let end = certificate.validity().not_after.to_datetime().date();
            names.push(format!(
                "{}, valid until {end}, SHA-256 {fingerprint}…",
                certificate.subject()
            ));
        }
    }
    if announced.public {
        names.push("the public CAs".to_owned());
    }
    names
}

fn description(found: &DescribeCaResponse) -> String {
    let announced = found.announced.clone().unwrap_or_default();
    let names = authorities(&announced);
    if names.is_empty() && found.unready == 0 {
        return "no CA is announced\n".to_owned();
    }

    let trust = if names.is_empty() {
        "only their present CA"
    } else if announced.finished {
        "only the announced CA"
    } else {
        "the announced CA and their current one"
    };
    let DescribeCaResponse { ready, unready, unmanaged, .. } = found;
    let mut lines: Vec<_> = names.iter().map(|name| ("announced", or_dash(name))).collect();
    lines.push(("ready agents trust", trust.to_owned()));
    if !announced.finished && !names.is_empty() {
        lines.push((
            "pachd",
            "needs the CA and a restart; Muster cannot check this in advance".to_owned(),
        ));
    }
    lines.push(("clusters", format!("{ready} ready, {unready} not ready, {unmanaged} unmanaged")));

    let mut clusters: Vec<&ClusterCa> = found.clusters.iter().collect();
    clusters.sort_by_key(|cluster| (cluster.obstacle.is_empty(), !cluster.managed));
    let table = Table::of(clusters)
        .column("CLUSTER", |it| &it.id)
        .column("STATE", state_name)
        .column("REASON", |it| &it.obstacle);
    properties(&lines) + &table.section("")
}

fn state_name(cluster: &ClusterCa) -> &'static str {
    if !cluster.managed {
        "unmanaged"
    } else if cluster.obstacle.is_empty() {
        "ready"
    } else {
        "not ready"
    }
}

#[derive(Serialize)]
struct CaJson<'a> {
    public: bool,
    finished: bool,
    ready: u64,
    unready: u64,
    unmanaged: u64,
    clusters: Vec<ClusterJson<'a>>,
    certificates: String,
}

#[derive(Serialize)]
struct ClusterJson<'a> {
    id: &'a str,
    state: &'static str,
    reason: &'a str,
}

fn description_json(found: &DescribeCaResponse) -> CaJson<'_> {
    let announced = found.announced.clone().unwrap_or_default();
    let clusters = found.clusters.iter().map(|it| ClusterJson {
        id: &it.id,
        state: state_name(it),
        reason: &it.obstacle,
    });
    CaJson {
        public: announced.public,
        finished: announced.finished,
        ready: found.ready,
        unready: found.unready,
        unmanaged: found.unmanaged,
        clusters: clusters.collect(),
        certificates: announced.certificates,
    }
}
