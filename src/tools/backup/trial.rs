//! `muster backup test`. It starts no server, so the copy cannot reach anybody.

use std::path::PathBuf;

use clap::Args;
use muster_backup::disaster_recovery::{self, RestorableSnapshot};
use muster_backup::lineage::Predecessor;
use muster_base::runtime::clock;
use muster_cli::client::remote::Format;
use muster_cli::format::relative_time::whole_seconds;
use muster_cli::format::table::properties;
use muster_cli::key_files::{BackupKeyFiles, read_data_key};
use muster_cli::output::Failure;
use muster_state::State;
use muster_state::fleet::OWN_ID;
use serde::Serialize;

use super::{LATEST, Source, cannot_verify, load};

#[derive(Debug, Args)]
pub(crate) struct Trial {
    /// Name of the backup, or `latest`.
    #[arg(value_name = "BACKUP", default_value = LATEST)]
    backup: String,
    /// Your stored copy of the data key.
    #[arg(long, env = "MUSTER_DATA_KEY_FILE", value_name = "FILE")]
    data_key_file: Option<PathBuf>,
    /// File with an earlier data key that some secrets may still have. May be repeated.
    #[arg(long, value_name = "FILE", requires = "data_key_file")]
    previous_data_key_file: Vec<PathBuf>,
    #[command(flatten)]
    keys: BackupKeyFiles,
    #[command(flatten)]
    source: Source,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Trial {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let source = &self.source;
        let (store, backups) = source.list().await?;
        let store = store.with_keys(self.keys.read()?);
        let name = source.select_one(&store, &backups, &self.backup).await?;
        let backup = load(&store, name, "reading the backup").await;
        let backup = backup.map_err(|error| cannot_verify(name, &error))?;
        if backup.is_empty() {
            return Err(Failure::new(format!("{name} has neither a license nor clusters")));
        }

        let time = whole_seconds(Some(&clock::to_message(backup.meta.time)));
        let state = restore_temporarily(backup, Predecessor::backup(name, &backups))?;
        self.check_secrets(&state)?;

        let facts = contents(name.to_string(), time, &state);
        self.output.print(
            || {
                let rows = [
                    ("backup", facts.backup.clone()),
                    ("time", facts.time.clone()),
                    ("license_ends", facts.license_ends.clone()),
                    ("clusters", facts.clusters.to_string()),
                    ("auth", facts.auth.to_string()),
                    ("connectors", facts.connectors.to_string()),
                    ("clients", facts.clients.to_string()),
                    ("policies", facts.policies.to_string()),
                    ("receivers", facts.receivers.to_string()),
                ];
                properties(&rows)
                    + "the backup can be restored with these keys; the temporary copy was \
                         removed\n"
            },
            || &facts,
        )
    }

    fn check_secrets(&self, state: &State) -> Result<(), Failure> {
        let previous = self.previous_data_key_file.iter().map(|file| read_data_key(file));
        let previous: Vec<_> = previous.collect::<Result<_, _>>()?;
        let key = self.data_key_file.as_deref().map(read_data_key).transpose()?;
        let key = key.map(|key| key.with_previous(previous));

        let failure = Failure::new("the secrets of the backup could not be restored");
        match disaster_recovery::check_data_key(state, key.as_ref()) {
            Ok(0) => Ok(()),
            Ok(lost) => Err(failure
                .cause(format!("{lost} secret(s) are encrypted with another data key"))
                .hint("add --previous-data-key-file")),
            Err(error) => Err(failure.caused_by(&error)),
        }
    }
}

/// Returns the state that a replica would read from the restored data folder.
fn restore_temporarily(
    backup: RestorableSnapshot,
    predecessor: Predecessor,
) -> Result<State, Failure> {
    let failed = || Failure::new("cannot restore a temporary copy");
    let temporary = tempfile::tempdir()
        .map_err(|error| failed().caused_by(&error).hint("set TMPDIR to a writable directory"))?;
    let data = temporary.path().join("data");

    let restored = disaster_recovery::restore(backup, predecessor, &data, "test");
    let replicas = restored.and_then(|_| disaster_recovery::inspect_replicas(&[data]));
    let replicas = replicas.map_err(|error| failed().caused_by(&error))?;
    Ok(replicas.first().ok_or_else(failed)?.state().clone())
}

#[derive(Serialize)]
struct TrialJson {
    backup: String,
    time: String,
    license_ends: String,
    clusters: usize,
    auth: bool,
    connectors: usize,
    clients: usize,
    policies: usize,
    receivers: usize,
}

fn contents(backup: String, time: String, state: &State) -> TrialJson {
    let license_end = state.licensing().record().and_then(|license| license.expires);
    TrialJson {
        backup,
        time,
        license_ends: whole_seconds(license_end.as_ref()),
        clusters: state.fleet().iter().filter(|(id, _)| *id != OWN_ID).count(),
        auth: state.auth().is_on(),
        connectors: state.identity().connectors().len(),
        clients: state.identity().clients().iter().count(),
        policies: state.management().policies().iter().count(),
        receivers: state.receivers().iter().count(),
    }
}
