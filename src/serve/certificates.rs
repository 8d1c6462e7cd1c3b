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
use x509_parser::parse_x509_certificate;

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
    loaded: watch::Sender<Vec<String>>,
    target: TlsTarget,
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
        let for_clients = [("api", &config.api_tls, api), ("shared", &config.shared_tls, shared)];
        let for_clients = for_clients.into_iter().filter_map(|(listener, files, tls)| {
            let muster_config::ApiTlsFiles { cert, key } = files.as_ref()?;
            Some(ReloadableCertificate::new(listener, &[cert, key], TlsTarget::Api(tls?.clone())))
        });
        let peers = config.peer_tls.as_ref().zip(peers).map(|(files, tls)| {
            let muster_config::PeerTlsFiles { ca, cert, key } = files;
            ReloadableCertificate::new("peer", &[cert, key, ca], TlsTarget::Peers(tls.clone()))
        });
        CertificateReloader { certificates: for_clients.chain(peers).collect() }
    }

    /// The files that a listener uses, its certificate first; `None` without TLS.
    pub(super) fn in_use(&self, listener: &str) -> Option<watch::Receiver<Vec<String>>> {
        let found = self.certificates.iter().find(|certificate| certificate.listener == listener);
        found.map(|certificate| certificate.loaded.subscribe())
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
                self.certificates.iter_mut().for_each(ReloadableCertificate::reload_if_changed);
                self
            });
            self = checked.await;
        }
    }
}

impl ReloadableCertificate {
    fn new(listener: &'static str, files: &[&PathBuf], target: TlsTarget) -> ReloadableCertificate {
        let files: Vec<PathBuf> = files.iter().map(|file| (*file).clone()).collect();
        let loaded = read_files(&files).unwrap_or_default();
        set_expiry_gauge(listener, loaded.first());
        ReloadableCertificate { listener, files, loaded: watch::Sender::new(loaded), target }
    }

    /// Reloads the files if they changed. If they do not match because they are being written, the
    /// next check retries.
    fn reload_if_changed(&mut self) {
        let now = match read_files(&self.files) {
            Ok(now) if now == *self.loaded.borrow() => return,
            Ok(now) => now,
            Err((file, error)) => {
                return self.log_failure(&format!("cannot read {}: {error}", file.display()));
            }
        };
        match self.reload(&now) {
            Ok(()) => {
                tracing::info!(listener = self.listener, "certificate reloaded");
                self.count_reload("ok");
                set_expiry_gauge(self.listener, now.first());
                self.loaded.send_replace(now);
            }
            Err(reason) => self.log_failure(&reason),
        }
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

/// Ignores certificates that cannot be parsed: the TLS library reports their errors.
#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    reason = "gauges do not need full precision"
)]
fn set_expiry_gauge(listener: &'static str, pem: Option<&String>) {
    let chain = pem.and_then(|pem| pem::certificates(pem).ok()).unwrap_or_default();
    let Some(certificate_der) = chain.first() else { return };
    let Ok((_, certificate)) = parse_x509_certificate(certificate_der) else { return };
    let end = certificate.validity().not_after.timestamp();
    metrics::gauge!("muster_tls_certificate_expiry_timestamp_seconds", "listener" => listener)
        .set(end as f64);
}
