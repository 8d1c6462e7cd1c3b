use std::net::SocketAddr;
use std::path::PathBuf;

use muster_actors::audit_sink::SinkError;
use muster_api::ApiTlsError;
use muster_base::license::KeyError;
use muster_base::runtime::supervisor::TaskFailure;
use muster_base::runtime::telemetry::TelemetryError;
use muster_cluster::bootstrap::{BootstrapError, BootstrapRejection, BootstrapSettingsError};
use muster_cluster::core::HAS_NEWER_DATA;
use muster_cluster::folder::FolderError;
use muster_cluster::group::StartError;
use muster_cluster::net::PeerTlsError;
use muster_cluster::offline::{BootstrapBlocker, OfflineError};
use muster_text::pem::PemError;

use super::restore::RestoreError;

/// Why a replica could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    #[error("cannot listen on {address} ({setting})")]
    Listen { setting: &'static str, address: SocketAddr, source: std::io::Error },
    #[error("cannot read {} ({setting})", path.display())]
    File {
        setting: &'static str,
        path: PathBuf,
        /// Quotes nothing from the file.
        source: PemError,
    },
    #[error("cannot write the audit log to {} (audit-file)", path.display())]
    Audit { path: PathBuf, source: SinkError },
    #[error("cannot create the data directory {}", path.display())]
    Data { path: PathBuf, source: std::io::Error },
    #[error("invalid license key {} (license-public-key)", path.display())]
    Key { path: PathBuf, source: KeyError },
    #[error("invalid built-in license key: {0}")]
    BuiltInKey(KeyError),
    #[error("invalid TLS certificate or key ({}, {})", cert.display(), key.display())]
    ApiTls { cert: PathBuf, key: PathBuf, source: ApiTlsError },
    #[error("invalid issuer-ca or localhost-issuer: {0}")]
    RelyingParty(String),
    #[error("invalid peer certificates: {0}")]
    PeerTls(#[from] PeerTlsError),
    #[error("other replicas will reject the peer certificate: {0}")]
    PeerCertificate(String),
    #[error("a certificate in {} ({setting}) has expired: renew it", path.display())]
    ApiCertificateExpired { setting: &'static str, path: PathBuf },
    /// The setting `initial-cluster`.
    #[error(transparent)]
    BootstrapSettings(#[from] BootstrapSettingsError),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Restore(#[from] Box<RestoreError>),
    #[error("no backup is restored, because {0}: join that group, or stop all its replicas")]
    GroupExists(BootstrapBlocker),
    /// Writing the data of a new group failed.
    #[error(transparent)]
    NewGroup(#[from] OfflineError),
    #[error("this data directory belongs to a recovery drill: set --drill. Only if the original \
         group is lost, delete {} to enable notifications and backups on this copy", .0.display())]
    DataOfDrill(PathBuf),
    #[error("a replica has used {} before, so it cannot be used for a drill: restore a backup into an \
         empty directory", .0.display())]
    DrillOnRealData(PathBuf),
    #[error("join request rejected: {0}")]
    JoinRejected(String),
    #[error(
        "replica {peer} runs Muster {version}, and keeps the group at a feature level that is too \
         old for this release: go back to that version here, and upgrade and finalize one release at \
         a time; or stop all replicas, upgrade them, and start them together"
    )]
    ReleaseSkipped { peer: String, version: String },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("the replica has joined the group with a new ID, and must be started again")]
    NewIdentity,
    /// The group stopped on this replica.
    #[error("the replica stopped: {reason}")]
    GroupStopped { exit_code: u8, reason: String },
    #[error(transparent)]
    TaskStopped(#[from] TaskFailure),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl ServeError {
    /// The remedy for errors that require a new replica id.
    pub(crate) fn remedy(&self) -> Option<&'static str> {
        if matches!(self, ServeError::GroupStopped { reason, .. } if reason.contains(HAS_NEWER_DATA))
        {
            return Some(
                "keep this data directory, which has writes that the group has lost; to continue \
                 from it, stop all replicas and run muster recover force-new-group",
            );
        }

        let has_lost_disk = matches!(
            self,
            ServeError::Bootstrap(BootstrapError::Rejected(BootstrapRejection::DiskLost { .. }))
                | ServeError::GroupExists(_)
        );
        let is_own_data = !matches!(self, ServeError::Restore(_));
        (has_lost_disk || (is_own_data && self.exit_code() == 71)).then_some(
            "keep this data directory until the group is healthy again; if the other replicas have a \
             quorum, run muster replica token at one of them, then start this one with an empty \
             --data directory, --join ADDRESS and --join-token-file FILE",
        )
    }

    /// The exit code of the process: 70 for an internal error, 71 for damaged data, 74 for an I/O
    /// error at the start, 78 for an invalid configuration or data folder.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            ServeError::Telemetry(_) | ServeError::TaskStopped(_) => 70,
            ServeError::Restore(error) if error.is_damage() => 71,
            ServeError::File { .. }
            | ServeError::Audit { .. }
            | ServeError::Key { .. }
            | ServeError::BuiltInKey(_)
            | ServeError::ApiTls { .. }
            | ServeError::RelyingParty(_)
            | ServeError::PeerTls(_)
            | ServeError::PeerCertificate(_)
            | ServeError::ApiCertificateExpired { .. }
            | ServeError::BootstrapSettings(_)
            | ServeError::DataOfDrill(_)
            | ServeError::DrillOnRealData(_)
            | ServeError::JoinRejected(_)
            | ServeError::ReleaseSkipped { .. }
            | ServeError::Restore(_)
            | ServeError::GroupExists(_)
            | ServeError::Bootstrap(
                BootstrapError::SettingsMismatch(_) | BootstrapError::Rejected(_),
            ) => 78,
            ServeError::Folder(error)
            | ServeError::Bootstrap(BootstrapError::Folder(error))
            | ServeError::NewGroup(OfflineError::Folder(error)) => folder_exit_code(error),
            ServeError::Listen { .. }
            | ServeError::Data { .. }
            | ServeError::NewGroup(_)
            | ServeError::Io(_) => 74,
            ServeError::NewIdentity => 75,
            ServeError::Start(error) => error.exit_code(),
            ServeError::GroupStopped { exit_code, .. } => *exit_code,
        }
    }
}

fn folder_exit_code(error: &FolderError) -> u8 {
    match error {
        FolderError::Corrupt { .. } => 71,
        FolderError::Io { .. } => 74,
        FolderError::Locked { .. }
        | FolderError::Format { .. }
        | FolderError::OtherIdentity { .. }
        | FolderError::ReservedForOtherGroup { .. }
        | FolderError::NoIdentity { .. }
        | FolderError::NotEmpty { .. }
        | FolderError::RecoveryInterrupted { .. } => 78,
    }
}
