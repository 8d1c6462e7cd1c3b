//! Reloads the TLS certificates on SIGHUP and when their files change. Existing connections are
//! kept. If a certificate is invalid, the current one stays in use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::ApiTls;
use muster_base::runtime::supervisor;
use muster_cluster::net::PeerTls;
use muster_config::Config;
use muster_text::{TextError, pem};
use tokio::signal::unix::Signal;
use tokio::sync::watch;

use super::validity::Validity;

/// Mounted Kubernetes secrets change without a signal.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct CertificateReloader {
    certificates: Vec<ReloadableCertificate>,
}

struct ReloadableCertificate {
    listener: &'static str,
    /// The certificate first.
    files: Vec<PathBuf>,
    /// The content of the files that is in use.
    loaded: Vec<String>,
    ca_file: Option<PathBuf>,
    target: TlsTarget,
    in_use: watch::Sender<CertificateInUse>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CertificateInUse {
    pub(super) chain: Option<Validity>,
    pub(super) ca: Option<Validity>,
    /// The files have another content, which cannot be loaded.
    pub(super) has_failed_reload: bool,
}

enum TlsTarget {
    Api(ApiTls),
    Peers(PeerTls),
}

impl CertificateReloader {
    /// The certificates in `config`, as loaded at the start.
    pub(super) fn new(
        config: &Config,
        api: Option<&ApiTls>,
        shared: Option<&ApiTls>,
        peers: Option<&PeerTls>,
    ) -> CertificateReloader {
        let mut certificates = Vec::new();

        let for_clients = [("api", &config.api_tls, api), ("shared", &config.shared_tls, shared)];
        for (listener, files, tls) in for_clients {
            if let Some(files) = files
                && let Some(tls) = tls
            {
                certificates.push(ReloadableCertificate::new(
                    listener,
                    &[&files.cert, &files.key],
                    files.ca(),
                    TlsTarget::Api(tls.clone()),
                ));
            }
        }

        if let Some(muster_config::PeerTlsFiles { ca, cert, key }) = &config.peer_tls
            && let Some(tls) = peers
        {
            certificates.push(ReloadableCertificate::new(
                "peer",
                &[cert, key, ca],
                Some(ca.clone()),
                TlsTarget::Peers(tls.clone()),
            ));
        }
        CertificateReloader { certificates }
    }

    /// `None` for a listener without TLS.
    pub(super) fn in_use(&self, listener: &str) -> Option<watch::Receiver<CertificateInUse>> {
        let found = self.certificates.iter().find(|certificate| certificate.listener == listener);
        found.map(|certificate| certificate.in_use.subscribe())
    }

    /// Reloads changed files; never returns.
    pub(super) async fn run(mut self, mut hangup: Signal) -> ! {
        let mut every = tokio::time::interval(CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = hangup.recv() => tracing::info!("SIGHUP received, reloading certificates"),
                _ = every.tick() => {}
            }
            let checked = supervisor::blocking(move || {
                self.certificates.iter_mut().for_each(ReloadableCertificate::check);
                self
            });
            self = checked.await;
        }
    }
}

impl ReloadableCertificate {
    fn new(
        listener: &'static str,
        files: &[&PathBuf],
        ca_file: Option<PathBuf>,
        target: TlsTarget,
    ) -> ReloadableCertificate {
        let files: Vec<PathBuf> = files.iter().map(|file| (*file).clone()).collect();
        let loaded = read_files(&files).unwrap_or_default();
        let in_use = watch::Sender::default();
        let mut certificate =
            ReloadableCertificate { listener, files, loaded, ca_file, target, in_use };
        certificate.check();
        certificate
    }

    /// If the files do not match because they are being written, the next check retries.
    fn check(&mut self) {
        if let Err(reason) = self.reload_if_changed() {
            self.log_failure(&reason);
            self.in_use.send_modify(|in_use| in_use.has_failed_reload = true);
            return;
        }

        let Some(chain) = self.loaded.first() else { return };
        let authorities = self.ca_file.as_ref().and_then(|file| pem::read(file).ok());
        let in_use = CertificateInUse {
            chain: Validity::of_chain(chain),
            ca: authorities.and_then(|authorities| Validity::of_issuer(chain, &authorities)),
            has_failed_reload: false,
        };
        if let Some(validity) = in_use.chain {
            set_gauges(self.listener, validity);
        }
        self.in_use.send_replace(in_use);
    }

    fn reload_if_changed(&mut self) -> Result<(), String> {
        let current = read_files(&self.files)
            .map_err(|(file, error)| format!("cannot read {}: {error}", file.display()))?;
        if current == self.loaded {
            return Ok(());
        }

        self.reload(&current)?;
        self.loaded = current;
        tracing::info!(listener = self.listener, "certificate reloaded");
        self.count_reload("ok");
        Ok(())
    }

    fn reload(&self, now: &[String]) -> Result<(), String> {
        match (&self.target, now) {
            (TlsTarget::Api(tls), [cert, key, ..]) => {
                let names: Vec<_> = self.files.iter().map(|file| file.to_string_lossy()).collect();
                let replaced = tls.replace(cert.as_bytes(), key.as_bytes());
                replaced.map_err(|error| format!("{}: {error}", names.join(", ")))
            }
            (TlsTarget::Api(_), _) => Err("certificate or key is missing".to_owned()),
            (TlsTarget::Peers(tls), _) => tls.reload().map_err(|error| error.to_string()),
        }
    }

    fn log_failure(&self, reason: &str) {
        tracing::error!(
            listener = self.listener,
            reason,
            "certificate reload failed, keeping the current one"
        );
        self.count_reload("failed");
    }

    fn count_reload(&self, result: &'static str) {
        let labels = [("listener", self.listener), ("result", result)];
        metrics::counter!("muster_tls_reloads_total", &labels).increment(1);
    }
}

fn read_files(files: &[PathBuf]) -> Result<Vec<String>, (&Path, TextError)> {
    files.iter().map(|file| pem::read(file).map_err(|error| (file.as_path(), error))).collect()
}

#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    reason = "gauges do not need full precision"
)]
fn set_gauges(listener: &'static str, Validity { start, end }: Validity) {
    metrics::gauge!("muster_tls_certificate_expiry_timestamp_seconds", "listener" => listener)
        .set(end as f64);
    metrics::gauge!("muster_tls_certificate_lifetime_seconds", "listener" => listener)
        .set((end - start) as f64);
}
