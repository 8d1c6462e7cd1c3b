//! `muster debug collect`: an archive for the analysis of a problem.

mod bundle;
mod sources;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cli::client::connect::Invocation;
use muster_cli::client::remote::Connection;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_text::go_duration;
use tempfile::NamedTempFile;

/// Collect data for the analysis of a problem.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write the status of the group, and the settings, metrics and recent log of each replica to
    /// an archive. It contains no secrets, but names and addresses of users and clusters.
    Collect(Collect),
}

#[derive(Debug, Args)]
pub(crate) struct Collect {
    /// The archive (tar.gz) to create, or `-` for standard output. Default:
    /// `muster-debug-TIME.tar.gz`.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The time between the two samples of the metrics, which show their rates.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = go_duration::parse)]
    interval: Duration,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn run(command: DebugCommand, invocation: &Invocation) -> Result<(), Failure> {
    let DebugCommand::Collect(command) = command;
    let seconds = SystemClock.now().0 / 1_000_000;
    let name = format!("muster-debug-{}", clock::rfc3339(seconds * 1_000_000).replace(':', ""));
    let path = command.output.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let cannot_write = || Failure::new(format!("cannot write {}", path.display()));
    // Before the collection, so that a wrong path fails at once.
    let draft = if path.as_os_str() == "-" {
        if io::stdout().is_terminal() {
            return Err(Failure::new("refusing to write an archive to a terminal")
                .hint("muster debug collect -o - >FILE"));
        }
        None
    } else if path.exists() {
        return Err(cannot_write().cause("the file exists already"));
    } else {
        Some(draft_for(&path).map_err(|error| cannot_write().caused_by(&error))?)
    };

    let bundle = sources::collect(&command.connection, invocation, command.interval).await?;
    let archive = bundle.archive(&name, seconds);
    let archive = archive.map_err(|error| cannot_write().caused_by(&error))?;
    let Some(mut draft) = draft else {
        let mut out = io::stdout().lock();
        let written = out.write_all(&archive).and_then(|()| out.flush());
        written.map_err(|error| cannot_write().caused_by(&error))?;
        output::write_stderr(&bundle.contents());
        return Ok(());
    };
    let written = draft.write_all(&archive).and_then(|()| draft.as_file().sync_all());
    written.map_err(|error| cannot_write().caused_by(&error))?;
    draft.persist_noclobber(&path).map_err(|error| cannot_write().caused_by(&error.error))?;
    output::data(&format!("{}wrote {}\n", bundle.contents(), path.display()))
}

/// A file next to `path` that only its owner can read.
fn draft_for(path: &Path) -> io::Result<NamedTempFile> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    NamedTempFile::new_in(folder.unwrap_or_else(|| Path::new(".")))
}
