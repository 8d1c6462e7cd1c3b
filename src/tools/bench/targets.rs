//! The servers of a benchmark, and connections to them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use muster_base::net::address::Address;
use muster_base::net::bench_connection::{Connection, Dialer};
use muster_base::net::dial;
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::muster_address::MusterAddress;
use muster_cli::output::Failure;
use tonic::transport::Channel;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub(super) struct Targets {
    /// Addresses of the servers, such as 127.0.0.1:31650; grpcs:// for TLS.
    #[arg(long = "target", value_name = "ADDRESS", required = true, num_args = 1.., value_delimiter = ',')]
    pub(super) addresses: Vec<MusterAddress>,
    /// PEM file of the CA certificates to trust instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl Targets {
    pub(super) async fn resolve(&self) -> Vec<Address> {
        futures::future::join_all(self.addresses.iter().map(MusterAddress::resolve)).await
    }

    /// Opens `count` connections for requests that are not measured, to the targets in turn.
    pub(super) async fn channels(&self, count: usize) -> Result<Vec<Channel>, Failure> {
        let roots = self.roots()?;
        let mut channels = Vec::new();
        for target in self.resolve().await.iter().cycle().take(count) {
            let channel = dial::connect(target, &roots, CONNECT_TIMEOUT, |_| {}).await;
            channels.push(channel.map_err(|error| unreachable(target, &error))?);
        }
        Ok(channels)
    }

    /// Opens `count` connections for the measured requests, to the targets in turn.
    pub(super) async fn connections(&self, count: usize) -> Result<Vec<Connection>, Failure> {
        let dialers = self.dialers().await?;
        let mut connections = Vec::new();
        for (target, dialer) in self.resolve().await.iter().zip(&dialers).cycle().take(count) {
            connections.push(dialer.open().await.map_err(|error| unreachable(target, &error))?);
        }
        Ok(connections)
    }

    /// One for each target.
    pub(super) async fn dialers(&self) -> Result<Vec<Dialer>, Failure> {
        let roots = self.roots()?;
        let dialer = |it| Dialer::new(it, &roots).map_err(|error| unreachable(it, &error));
        self.resolve().await.iter().map(dialer).collect()
    }

    pub(super) fn roots(&self) -> Result<TrustedCertificates, Failure> {
        let Some(path) = &self.ca else { return Ok(TrustedCertificates::System) };
        TrustedCertificates::read(path).map_err(|error| unreadable(path, &error))
    }

    /// The content of `--ca`, or nothing.
    pub(super) fn ca_pem(&self) -> Result<Vec<u8>, Failure> {
        let Some(path) = &self.ca else { return Ok(Vec::new()) };
        let pem = muster_text::pem::read(path).map_err(|error| unreadable(path, &error))?;
        Ok(pem.into_bytes())
    }
}

fn unreachable(target: &Address, error: &dyn std::error::Error) -> Failure {
    Failure::new(format!("cannot connect to {target}")).caused_by(error)
}

fn unreadable(path: &Path, error: &dyn std::error::Error) -> Failure {
    Failure::new(format!("cannot read {}", path.display())).caused_by(error)
}
