//! Keeps the data of a drill apart from production data, with a mark in the data folder.

use std::fs::File;

use muster_cluster::folder::DataFolder;
use muster_config::Config;
use muster_replica::health::{HealthProblem, ProblemKind};

use super::ServeError;

const MARK: &str = "drill";

pub(super) fn check_and_mark(config: &Config, folder: &DataFolder) -> Result<(), ServeError> {
    let mark = folder.path().join(MARK);
    if mark.exists() == config.drill {
        return Ok(());
    }
    if !config.drill {
        return Err(ServeError::DataOfDrill(mark));
    }

    // A real replica would fall silent, and nobody would be told. The log of a restored folder is empty.
    if folder.identity().is_some() && folder.log_path().metadata()?.len() > 0 {
        return Err(ServeError::DrillOnRealData(folder.path().to_owned()));
    }
    File::create(mark)?;
    Ok(File::open(folder.path())?.sync_all()?)
}

pub(super) fn notice() -> HealthProblem {
    HealthProblem::new(
        ProblemKind::Drill,
        "running in drill mode: notifications, backups and cluster connections are disabled",
    )
}
