//! `muster version`: the Pachyderm version with which client and server are compatible.

use std::time::Duration;

use clap::Args;
use muster_pachyderm::versionpb_v2::Version;
use muster_text::go_duration;
use serde::Serialize;
use tokio::time::Instant;

use super::raw::{Raw, number, text};
use crate::client::compatible_version;
use crate::client::config::ContextKind;
use crate::client::config::document::Node;
use crate::client::connect::{Invocation, Server, with_timeout};
use crate::output::{self, Failure};

/// Print the Pachyderm versions that client and server implement. Muster's own version goes to
/// standard error; `muster --version` prints only that.
#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Print only the version of the client.
    #[arg(long)]
    client_only: bool,
    /// Time limit for the server's response, such as `5s`.
    #[arg(long, value_name = "DURATION", default_value = "default", hide_default_value = true)]
    timeout: String,
    /// Connect to the enterprise server instead of the active context's server.
    #[arg(long)]
    enterprise: bool,
    #[command(flatten)]
    raw: Raw,
    /// Fail unless both versions are equal in every field.
    #[arg(long)]
    compare: bool,
}

const VERSIONS_DIFFER: &str = "the versions of client and server differ";
const COLUMN: usize = 20;

pub(crate) async fn run(command: Show, mut invocation: Invocation) -> Result<(), Failure> {
    command.raw.check()?;
    if command.timeout != "default" {
        let limit = go_duration::parse(&command.timeout).map_err(|reason| {
            Failure::pachctl(format!("could not parse timeout duration \"0s\": {reason}"))
        })?;
        invocation.deadline = Some(Instant::now() + limit);
    }
    if command.raw.is_plain_json() {
        return print_json(&command, &invocation).await;
    }

    let client = compatible_version();
    let show = |name: &str, version: &Version| {
        if command.raw.raw {
            command.raw.print(fields(version))
        } else {
            format_row(name, &version_text(version))
        }
    };
    if command.client_only {
        return output::data(&if command.raw.raw {
            command.raw.print(fields(&client))
        } else {
            format!("{}\n", version_text(&client))
        });
    }
    if !command.raw.raw {
        // Scripts for pachctl read standard output, so it has no row for Muster.
        output::write_stderr_line(concat!("muster ", env!("CARGO_PKG_VERSION")));
        output::data(&format_row("COMPONENT", "VERSION"))?;
    }
    output::data(&show("pachctl", &client))?;
    let response = server_version(&command, &invocation).await?;
    output::data(&show("pachd", &response))?;
    if command.compare && !command.raw.raw && response != client {
        return Err(Failure::pachctl(VERSIONS_DIFFER));
    }
    Ok(())
}

#[derive(Serialize)]
struct VersionsJson {
    muster: &'static str,
    pachctl: String,
    pachd: Option<String>,
}

async fn print_json(command: &Show, invocation: &Invocation) -> Result<(), Failure> {
    let client = compatible_version();
    let server =
        if command.client_only { None } else { Some(server_version(command, invocation).await?) };
    let versions = VersionsJson {
        muster: env!("CARGO_PKG_VERSION"),
        pachctl: version_text(&client),
        pachd: server.as_ref().map(version_text),
    };
    output::data(&output::json_text(versions))?;

    if command.compare && server.is_some_and(|server| server != client) {
        return Err(Failure::pachctl(VERSIONS_DIFFER));
    }
    Ok(())
}

async fn server_version(command: &Show, invocation: &Invocation) -> Result<Version, Failure> {
    let which = if command.enterprise { ContextKind::Enterprise } else { ContextKind::Active };
    let server = Server::open_bare(invocation, which).await?;
    let mut versions = server.version();
    let response = with_timeout(Duration::from_secs(1), server.call(versions.get_version(())));
    response.await.map_err(|status| {
        Failure::pachctl(format!(
            "{:COLUMN$}(version unknown) : error connecting to pachd server at address ({}): {}",
            "pachd",
            server.address,
            status.message()
        ))
    })
}

/// `MAJOR.MINOR.MICRO` with the additional part, if any.
fn version_text(version: &Version) -> String {
    format!("{}.{}.{}{}", version.major, version.minor, version.micro, version.additional)
}

/// Both columns are padded, as in pachctl.
fn format_row(name: &str, version: &str) -> String {
    format!("{name:COLUMN$}{version:COLUMN$}\n")
}

fn fields(version: &Version) -> Vec<(String, Node)> {
    [
        number("major", version.major),
        number("minor", version.minor),
        number("micro", version.micro),
        text("additional", &version.additional),
        text("git_commit", &version.git_commit),
        text("git_tree_modified", &version.git_tree_modified),
        text("build_date", &version.build_date),
        text("go_version", &version.go_version),
        text("platform", &version.platform),
    ]
    .into_iter()
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_have_trailing_spaces() {
        assert_eq!(
            format_row("COMPONENT", "VERSION"),
            "COMPONENT           VERSION             \n"
        );
        assert_eq!(
            format_row("pachctl", &version_text(&compatible_version())),
            "pachctl             2.11.6              \n"
        );
    }
}
