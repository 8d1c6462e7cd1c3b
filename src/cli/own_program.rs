//! Runs the server's own checks of its configuration, in a process with the server's environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::process::Command;

use crate::output::Failure;

/// Runs `muster serve` with the arguments of a check. Returns the causes if the check fails.
pub(crate) fn configuration_errors(
    arguments: &[OsString],
    variables: BTreeMap<&str, String>,
) -> Result<Option<Vec<String>>, Failure> {
    let failed = |error: io::Error| Failure::new("cannot check the settings").caused_by(&error);
    let mut server = Command::new(std::env::current_exe().map_err(failed)?);
    let checked = server.arg("serve").args(arguments).envs(variables).output().map_err(failed)?;
    if checked.status.success() {
        return Ok(None);
    }

    let report = String::from_utf8_lossy(&checked.stderr);
    let causes = report.lines().filter_map(|line| line.strip_prefix("  cause: "));
    Ok(Some(causes.map(str::to_owned).collect()))
}
