//! `muster export`.

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::PossibleValuesParser;
use tonic::Code;

use super::document::Document;
use super::kinds::{
    Client, Cluster, Connector, Kind, Maintenance, Policy, Receiver, RoleBinding, SECTIONS,
    read_failure,
};
use crate::client::connect::{Invocation, Server};
use crate::client::failures::is_auth_inactive;
use crate::client::remote::Connection;
use crate::output::{self, Exit, Failure};

/// Print the configuration for `muster apply`, without secrets.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only these sections. Default: all.
    #[arg(value_name = "SECTION", value_delimiter = ',', value_parser = PossibleValuesParser::new(SECTIONS))]
    sections: Vec<String>,
    /// Print the JSON Schema of the files instead. Needs no server.
    #[arg(long, conflicts_with = "sections")]
    schema: bool,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
    output: Format,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Yaml,
    Json,
}

pub(crate) async fn export(command: ExportArgs, invocation: &Invocation) -> Result<(), Failure> {
    if command.schema {
        return output::data(&Document::schema());
    }
    let server = command.connection.connect(invocation).await?;
    // Nothing is printed before all is read: `--prune` would delete what a partial file lacks.
    let sections = [
        command.section::<Cluster>(&server).await?,
        command.section::<Policy>(&server).await?,
        command.section::<Receiver>(&server).await?,
        command.section::<Maintenance>(&server).await?,
        command.section::<RoleBinding>(&server).await?,
        command.section::<Connector>(&server).await?,
        command.section::<Client>(&server).await?,
    ];
    if command.output == Format::Json {
        let members: Vec<String> = sections.into_iter().filter(|it| !it.is_empty()).collect();
        return output::data(&format!("{{\n  {}\n}}\n", members.join(",\n").replace('\n', "\n  ")));
    }
    output::data(&sections.concat())
}

impl ExportArgs {
    async fn section<K: Kind>(&self, server: &Server) -> Result<String, Failure> {
        let is_named = self.sections.iter().any(|section| section == K::SECTION);
        if !is_named && !self.sections.is_empty() {
            return Ok(String::new());
        }

        let all = match Box::pin(K::list(server)).await {
            Ok(all) => all,
            // Without auth, the server cannot have such entries.
            Err(status) if !is_named && is_auth_inactive(&status) => return Ok(String::new()),
            Err(status)
                if [Code::PermissionDenied, Code::Unimplemented].contains(&status.code()) =>
            {
                let hint = "name only the sections that you can read: muster export SECTION...";
                return Err(read_failure::<K>(server, &status).hint(hint));
            }
            Err(status) => return Err(read_failure::<K>(server, &status)),
        };

        let entries = all.iter().map(|(name, stored)| (name, K::exported(stored)));
        let entries: Vec<(&String, K)> = entries.filter(|(_, entry)| !entry.is_blank()).collect();
        match self.output {
            Format::Json => json_member(entries),
            Format::Yaml => yaml_section(entries),
        }
    }
}

/// A section as a member of the exported JSON object.
fn json_member<K: Kind>(entries: Vec<(&String, K)>) -> Result<String, Failure> {
    let json = serde_json::to_string_pretty(&BTreeMap::from_iter(entries)).map_err(|error| {
        Failure::new("cannot format the output as JSON").caused_by(&error).exit(Exit::Internal)
    })?;
    Ok(format!("\"{}\": {json}", K::SECTION))
}

fn yaml_section<K: Kind>(entries: Vec<(&String, K)>) -> Result<String, Failure> {
    if entries.is_empty() {
        return Ok(format!("{}: {{}}\n", K::SECTION));
    }

    let options = serde_saphyr::ser_options! {
        compact_list_indent: false,
        // Long lines are not folded.
        folded_wrap_chars: usize::MAX,
    };
    let section = BTreeMap::from([(K::SECTION, BTreeMap::from_iter(entries))]);
    serde_saphyr::to_string_with_options(&section, options).map_err(|error| {
        Failure::new("cannot format the output as YAML").caused_by(&error).exit(Exit::Internal)
    })
}
