//! What a replica must remember across a restart, but cannot or need not write to the log. Each note
//! is a small file with JSON in the data directory. A lost note costs at most one notification.

use std::io;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ServerContext;

pub(crate) struct Note {
    pub(crate) path: PathBuf,
}

impl Note {
    pub(crate) fn new(server: &ServerContext, name: &str) -> Note {
        Note { path: server.config.data.join(name) }
    }

    /// `None` if it is missing or damaged.
    pub(crate) async fn read<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&tokio::fs::read(&self.path).await.ok()?).ok()
    }

    pub(crate) async fn write(&self, value: &impl Serialize) {
        let content = serde_json::to_vec(value).unwrap_or_default();
        self.warn_of(tokio::fs::write(&self.path, content).await);
    }

    pub(crate) async fn remove(&self) {
        self.warn_of(tokio::fs::remove_file(&self.path).await);
    }

    fn warn_of(&self, result: io::Result<()>) {
        if let Err(error) = result {
            tracing::warn!(path = %self.path.display(), %error, "cannot update a file");
        }
    }
}
