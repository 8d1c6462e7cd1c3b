//! `muster serve`: runs one replica until it receives a shutdown signal.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;

use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cluster::group::EXIT_REMOVED;
use muster_config::{Config, Flags, Settings};

use crate::serve::reused_volume::PodVolume;
use crate::serve::{self, ServeError};

/// Reads the settings, then prints them, checks them or serves.
pub(crate) fn run(flags: Flags) -> Result<(), Failure> {
    let settings = read_settings(&flags);
    if flags.print_config {
        output::data(&settings.print())?;
    }

    if flags.check_values {
        return check_values(&settings);
    }

    let config = Config::check(&settings)
        .map_err(|error| error.0.into_iter().fold(invalid_config(), Failure::cause))?;
    if flags.print_config && !flags.check_config {
        return Ok(());
    }

    let mut file_errors = serve::check_files(&config);
    if flags.check_config {
        file_errors.extend(serve::check_peer_certificate(&config));
        file_errors.extend(serve::check_api_certificate(&config));
    }
    if !file_errors.is_empty() {
        return Err(file_errors
            .iter()
            .fold(invalid_config(), |failure, error| failure.caused_by(error)));
    }

    if flags.check_config {
        return finish_check(config);
    }
    run_replica(flags, settings, config)
}

fn invalid_config() -> Failure {
    Failure::new("invalid configuration").exit(Exit::InvalidConfig)
}

fn check_values(settings: &Settings) -> Result<(), Failure> {
    let errors = serve::check_values::errors(settings);
    if !errors.is_empty() {
        return Err(errors.into_iter().fold(invalid_config(), Failure::cause));
    }
    output::data("the values are valid\n")
}

/// Ends `--check-config`, which also fails for errors in the environment.
fn finish_check(config: Config) -> Result<(), Failure> {
    if !config.environment.errors.is_empty() {
        return Err(config.environment.errors.into_iter().fold(invalid_config(), Failure::cause));
    }

    for notice in &config.warnings {
        output::write_stderr_line(&format!("warning: {notice}"));
    }
    output::data("the configuration is valid\n")
}

fn run_replica(flags: Flags, settings: Settings, config: Config) -> Result<(), Failure> {
    let internal = |error| Failure::new("cannot start").caused_by(&error).exit(Exit::Internal);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(internal)?;
    let reread = Arc::new(move || read_settings(&flags));
    let volume = PodVolume::of(&config);

    let result = runtime.block_on(serve::run(config, settings, reread));
    // Does not wait for running tasks: all acknowledged writes are on disk.
    runtime.shutdown_background();
    if matches!(result, Err(ServeError::NewIdentity)) {
        let error = restart();
        output::write_stderr_line(&format!("warning: cannot restart the process: {error}"));
    }
    result.map_err(|error| handle_failure(&error, volume))
}

/// Starts the program again with the same process ID, so that no service manager is needed. Returns
/// only if that fails.
fn restart() -> std::io::Error {
    match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

fn handle_failure(error: &ServeError, volume: Option<PodVolume>) -> Failure {
    let failure = Failure::new("the replica failed").caused_by(error).exit_code(error.exit_code());
    if error.exit_code() == EXIT_REMOVED
        && let Some(volume) = volume
    {
        return match volume.set_aside() {
            Ok(None) => {
                failure.hint("lower the number of replicas, or delete the pod to let it join again")
            }
            Ok(Some(folder)) => failure.cause(format!(
                "the data is now in {}, and the next start joins the group",
                folder.display()
            )),
            Err(error) => {
                failure.caused_by(&error).hint("delete the pod and its PersistentVolumeClaim")
            }
        };
    }

    match error.remedy() {
        Some(remedy) => failure.hint(remedy),
        None => failure,
    }
}

#[expect(clippy::disallowed_methods, reason = "reads the settings from the environment")]
fn read_settings(flags: &Flags) -> Settings {
    Settings::merge(flags, &|name| env::var(name).ok())
        .warn_of_unknown_variables(env::vars_os().filter_map(|(name, _)| name.into_string().ok()))
}
