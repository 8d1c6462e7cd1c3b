//! What the first start reads from the backup locations: the backup to restore, or whether there are
//! any.

use std::path::Path;
use std::time::Duration;

use muster_backup::disaster_recovery::{NewerBackup, RestorableSnapshot};
use muster_backup::lineage::Predecessor;
use muster_backup::{
    BackupError, BackupName, BackupStore, Destination, StoredBackup, disaster_recovery, lineage,
};
use muster_base::runtime::supervisor;
use muster_config::Config;

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// How many backups are tried in search of the newest one that can be read.
const NEWER_ATTEMPTS_MAX: usize = 8;
/// The chart has its own name for the setting.
const SETTING: &str = "--restore (Helm: restore.backup)";

#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("cannot list the backups in {location}: {reason}")]
    List { location: String, reason: String },
    #[error(
        "cannot list the backups in {0}: the directory does not exist: mount it, or create it if there \
         are no backups"
    )]
    MissingFolder(String),
    #[error(
        "{0} has backups, so no empty group is created: set {SETTING} to latest, or to none for an \
         empty group"
    )]
    HasBackups(String),
    #[error(
        "there is no backup in {0}: correct the location, or remove {SETTING} for a first \
         installation"
    )]
    NoBackup(String),
    #[error("there is no backup {name} in {location}: muster backup list shows the names")]
    NotFound { name: BackupName, location: String },
    #[error(
        "{location} has backups of several groups: set {SETTING} to the right one of {newest}; \
         muster backup verify shows their numbers of clusters"
    )]
    SeveralGroups { location: String, newest: String },
    #[error(
        "{name} was restored before, and that group has written {newer} since: set {SETTING} to \
         latest or to a newer backup; to repeat the restore, first move the backups of group {:016x} \
         elsewhere",
        newer.group
    )]
    RestoredBefore { name: BackupName, newer: BackupName },
    #[error(
        "the latest backup, {0}, has neither a license nor clusters: correct the location, or set \
         {SETTING} to this name to restore it anyway"
    )]
    Empty(BackupName),
    #[error(
        "the latest backup, {0}, is not encrypted, so anybody who can write there may have forged it: \
         if it is from before you set the backup key, set {SETTING} to this name"
    )]
    Unencrypted(BackupName),
    #[error("cannot restore {name}: {error}{}", older_backup_remedy(error))]
    Load { name: String, error: BackupError },
    #[error("cannot restore {name}: {reason}")]
    Unsuitable { name: String, reason: String },
}

fn older_backup_remedy(error: &BackupError) -> String {
    if error.is_damage() {
        format!("; set {SETTING} to a backup that muster backup verify --all accepts")
    } else {
        String::new()
    }
}

impl RestoreError {
    /// Whether it may end without a change of these settings: the store returns, or a peer restores.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::HasBackups(_)
                | Self::MissingFolder(_)
                | Self::List { .. }
                | Self::Load { error: BackupError::Store(_), .. }
        )
    }

    pub(super) fn is_damage(&self) -> bool {
        matches!(self, Self::Load { error, .. } if error.is_damage())
    }
}

/// A verified backup that fits the settings.
pub(super) struct SelectedBackup {
    pub(super) name: String,
    pub(super) snapshot: RestorableSnapshot,
    pub(super) newer: NewerBackup,
    pub(super) predecessor: Predecessor,
}

/// `restore-from`, and `backup-to` if that is another one.
fn locations(config: &Config) -> Vec<&Destination> {
    let written = config.backups.iter().map(|it| &it.destination);
    let mut all: Vec<&Destination> = config.restore_from.iter().chain(written).collect();
    all.dedup();
    all
}

async fn open(location: &Destination) -> Result<BackupStore, BackupError> {
    let location = location.clone();
    supervisor::blocking(move || BackupStore::open(&location)).await
}

async fn list(location: &Destination) -> Result<Vec<StoredBackup>, RestoreError> {
    let listed = tokio::time::timeout(LIST_TIMEOUT, async { open(location).await?.list().await });
    let reason = match listed.await {
        Ok(Ok(backups)) => return Ok(backups),
        Ok(Err(error)) if error.is_missing_folder() => return Ok(Vec::new()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not respond".to_owned(),
    };
    Err(RestoreError::List { location: location.to_string(), reason })
}

/// Succeeds only if all locations could be read and have no backup.
pub(super) async fn require_no_backups(config: &Config) -> Result<(), RestoreError> {
    for location in locations(config) {
        if may_be_unmounted(config, location) {
            return Err(RestoreError::MissingFolder(location.to_string()));
        }
        if !list(location).await?.is_empty() {
            return Err(RestoreError::HasBackups(location.to_string()));
        }
    }
    Ok(())
}

fn may_be_unmounted(config: &Config, location: &Destination) -> bool {
    let Destination::Folder(folder) = location else { return false };
    !folder.exists() && !config.owns_backup_folder(folder)
}

/// The backups in all locations.
struct Backups<'a> {
    config: &'a Config,
    /// The first location, for messages.
    source: String,
    all: Vec<StoredBackup>,
    origins: Vec<(BackupName, &'a Destination)>,
}

impl<'a> Backups<'a> {
    async fn list(config: &'a Config) -> Result<Backups<'a>, RestoreError> {
        let locations = locations(config);
        let source = locations.first().map_or_default(ToString::to_string);
        let mut all = Vec::<StoredBackup>::new();
        let mut origins = Vec::new();
        for (at, location) in locations.into_iter().enumerate() {
            let mut found = list(location).await?;
            // A group that was restored from the first location has continued in the second.
            found.retain(|new| {
                let is_related = all.iter().any(|it| lineage::is_related(it.name, new.name));
                at == 0 || (is_related && all.iter().all(|it| it.name != new.name))
            });
            origins.extend(found.iter().map(|it| (it.name, location)));
            all.extend(found);
        }
        Ok(Backups { config, source, all, origins })
    }

    fn location_of(&self, name: BackupName) -> Result<&Destination, RestoreError> {
        let origin = self.origins.iter().find(|(stored, _)| *stored == name);
        origin
            .map(|(_, location)| *location)
            .ok_or_else(|| RestoreError::NotFound { name, location: self.source.clone() })
    }

    async fn read(&self, name: BackupName) -> Result<RestorableSnapshot, RestoreError> {
        let failed = |error| RestoreError::Load { name: name.to_string(), error };
        let store = open(self.location_of(name)?).await.map_err(failed)?;
        store.with_keys(self.config.backup_keys.clone()).load(name).await.map_err(failed)
    }

    async fn without_copies(&self) -> Vec<StoredBackup> {
        let may_be_copy =
            |name| async move { self.read(name).await.is_ok_and(|it| it.state.may_be_copy()) };
        let real = lineage::without_copies(&self.all, may_be_copy).await;
        if real.len() < self.all.len() {
            tracing::info!(
                count = self.all.len() - real.len(),
                "ignoring the backups of an unconfirmed restore that ran beside another group"
            );
        }
        real
    }

    async fn most_advanced(&self, newest: BackupName, real: &[StoredBackup]) -> BackupName {
        let read_index = |name| async move { Some(self.read(name).await.ok()?.meta.index) };
        lineage::most_advanced(newest, real, read_index).await
    }

    /// The newest of the `real` backups that can be read, if it is newer than the `chosen` one.
    async fn newer_than(&self, chosen: &RestorableSnapshot, real: &[StoredBackup]) -> NewerBackup {
        let mut names = lineage::newest_of_family(chosen.meta.group, real);
        if let Some(&newest) = names.first() {
            let best = self.most_advanced(newest, real).await;
            names.sort_by_key(|name| *name != best);
        }

        let mut problem = None;
        for name in names.into_iter().take(NEWER_ATTEMPTS_MAX) {
            let reason = match self.read(name).await {
                Ok(it) if !it.was_encrypted && self.config.backup_keys.id().is_some() => {
                    "it is not encrypted, so it may be forged".to_owned()
                }
                Ok(it) => {
                    let is_newer = it.meta.index > chosen.meta.index;
                    let found = is_newer.then(|| (name.to_string(), it.state));
                    return NewerBackup { found, problem };
                }
                Err(RestoreError::Load { error, .. }) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(%name, reason, "cannot take locks and revocations from a backup");
            problem.get_or_insert(format!("{name} cannot be used: {reason}"));
        }
        NewerBackup { found: None, problem }
    }
}

/// Reads the backup with this name, or else the latest one. Calls `on_selected` before the download.
pub(super) async fn load(
    config: &Config,
    wanted: Option<BackupName>,
    on_selected: impl Fn(BackupName),
) -> Result<SelectedBackup, RestoreError> {
    let backups = Backups::list(config).await?;
    let real = backups.without_copies().await;
    let mut name = select(&real, wanted, &backups.source)?;
    if wanted.is_none() {
        name = backups.most_advanced(name, &real).await;
    }
    // A backup that no location has must fail before it is announced.
    backups.location_of(name)?;

    for damaged in
        backups.all.iter().filter(|it| it.is_damaged && it.name > name && wanted.is_none())
    {
        tracing::warn!(name = %damaged.name, "skipping a newer backup, which is marked as damaged");
    }

    on_selected(name);
    let snapshot = backups.read(name).await?;
    let newer = if wanted.is_some() {
        backups.newer_than(&snapshot, &real).await
    } else {
        check_latest(config, name, &snapshot)?;
        NewerBackup::default()
    };

    if let Some(ahead) = backups.all.iter().rfind(|it| lineage::is_dated_ahead(it)) {
        tracing::warn!(
            name = %ahead.name,
            "a backup is dated in the future: check the clocks of the replicas and of the storage"
        );
    }
    prepare(config, name.to_string(), snapshot, newer, Predecessor::backup(name, &backups.all))
}

/// Reads a backup or a snapshot, which may be encrypted.
pub(super) async fn load_file(
    config: &Config,
    file: &Path,
) -> Result<SelectedBackup, RestoreError> {
    let name = file.display().to_string();
    let (file, keys) = (file.to_owned(), config.backup_keys.clone());
    let loaded = supervisor::blocking(move || -> Result<RestorableSnapshot, BackupError> {
        let content = std::fs::read(&file).map_err(BackupError::io("read the file"))?;
        let content = keys.decrypt(content)?.into();
        Ok(disaster_recovery::verify_bytes(&file.display().to_string(), &content)?)
    });
    let snapshot =
        loaded.await.map_err(|error| RestoreError::Load { name: name.clone(), error })?;
    let predecessor = Predecessor::group(snapshot.meta.group);
    // The file may be all that is left, so the restore does not wait for the store.
    let newer = match Backups::list(config).await {
        Ok(backups) => backups.newer_than(&snapshot, &backups.without_copies().await).await,
        Err(error) => NewerBackup { found: None, problem: Some(error.to_string()) },
    };
    prepare(config, name, snapshot, newer, predecessor)
}

/// Checks the data key, and resets the clock if the settings say so.
fn prepare(
    config: &Config,
    name: String,
    mut snapshot: RestorableSnapshot,
    newer: NewerBackup,
    predecessor: Predecessor,
) -> Result<SelectedBackup, RestoreError> {
    let unsuitable = |reason| RestoreError::Unsuitable { name: name.clone(), reason };
    match disaster_recovery::check_data_key(&snapshot.state, config.data_key.as_ref()) {
        Ok(0) => (),
        Ok(secrets) => tracing::warn!(
            secrets,
            "some secrets of the backup are encrypted with another data key: add it as \
             --previous-data-key-file"
        ),
        Err(_) if config.restore_changes.lost_data_key => {
            tracing::warn!("restoring without the data key: set the license and all secrets again");
        }
        Err(error) => {
            return Err(unsuitable(format!("{error}; if it is lost, set --lost-data-key")));
        }
    }
    if config.restore_changes.reset_clock {
        snapshot = snapshot.with_reset_clock().map_err(|error| unsuitable(error.to_string()))?;
    }
    Ok(SelectedBackup { name, snapshot, newer, predecessor })
}

fn select(
    backups: &[StoredBackup],
    wanted: Option<BackupName>,
    location: &str,
) -> Result<BackupName, RestoreError> {
    if let Some(name) = wanted {
        let newer = lineage::continuation(name, backups);
        return newer.map_or(Ok(name), |newer| Err(RestoreError::RestoredBefore { name, newer }));
    }
    match lineage::latest(backups).as_slice() {
        [] => Err(RestoreError::NoBackup(location.to_owned())),
        [name] => Ok(*name),
        several => Err(RestoreError::SeveralGroups {
            location: location.to_owned(),
            newest: several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        }),
    }
}

/// Checks what only an operator who names the backup may accept.
fn check_latest(
    config: &Config,
    name: BackupName,
    snapshot: &RestorableSnapshot,
) -> Result<(), RestoreError> {
    let group = snapshot.meta.group;
    if !name.belongs_to(group) {
        let reason = format!("the backup was renamed, and belongs to group {group}");
        return Err(RestoreError::Unsuitable { name: name.to_string(), reason });
    }
    if !snapshot.was_encrypted && config.backup_keys.id().is_some() {
        return Err(RestoreError::Unencrypted(name));
    }
    if snapshot.is_empty() {
        return Err(RestoreError::Empty(name));
    }
    Ok(())
}
