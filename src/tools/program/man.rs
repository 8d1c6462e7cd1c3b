//! `muster man DIR`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Command};
use muster_cli::output;
use muster_cli::output::Failure;

/// Write a man page for each command.
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Directory for the pages, such as `/usr/local/share/man/man1`. Existing pages are replaced.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(crate) fn run(Man { folder }: &Man) -> Result<(), Failure> {
    let mut program = crate::program::definitions().disable_help_subcommand(true);
    program.build();
    let written = fs::create_dir_all(folder).and_then(|()| write_pages(&program, folder));
    let count = written.map_err(|error| {
        Failure::new(format!("cannot write man pages to {}", folder.display())).caused_by(&error)
    })?;
    output::data(&format!("wrote {count} man pages to {}\n", folder.display()))
}

/// Writes the pages of a command and its subcommands, and returns their number.
fn write_pages(command: &Command, folder: &Path) -> io::Result<usize> {
    let mut page = command.clone();
    // The line below NAME is for `apropos`; the other sentences belong to the description.
    if let Some(description) = command.get_long_about().or(command.get_about()) {
        page = page.about(super::help::summary(command)).long_about(description.clone());
    }
    // Pages have no date, so that they are reproducible. An empty text would shift the next fields.
    clap_mangen::Man::new(page)
        .date("\"\"")
        .source(concat!("Muster ", env!("CARGO_PKG_VERSION")))
        .manual("Muster Manual")
        .generate_to(folder)?;
    let mut count = 1;
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        count += write_pages(subcommand, folder)?;
    }
    Ok(count)
}
