//! `muster export`.

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::PossibleValuesParser;
use muster_proto::v1::{ConfigurationSection, ExportConfigurationRequest};
use muster_views::configuration::{
    Client, Cluster, Connector, Kind, Maintenance, Policy, Receiver, RoleBinding, SECTIONS,
};
use tonic::Code;

use super::document::Document;
use crate::client::connect::Invocation;
use crate::client::remote::{Connection, request_failure};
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
    let request = ExportConfigurationRequest { sections: command.sections.clone() };
    let response = server.call(server.management().export_configuration(request)).await;
    let all = response
        .map_err(|status| {
            let failure = request_failure(&server, "cannot get the configuration of", &status);
            if status.code() == Code::PermissionDenied {
                return failure
                    .hint("name only the sections that you can read: muster export SECTION...");
            }
            failure
        })?
        .sections;

    // Nothing is printed before all is read: `--prune` would delete what a partial file lacks.
    let sections = [
        command.section::<Cluster>(&all)?,
        command.section::<Policy>(&all)?,
        command.section::<Receiver>(&all)?,
        command.section::<Maintenance>(&all)?,
        command.section::<RoleBinding>(&all)?,
        command.section::<Connector>(&all)?,
        command.section::<Client>(&all)?,
    ];
    if command.output == Format::Json {
        let members: Vec<String> = sections.into_iter().filter(|it| !it.is_empty()).collect();
        return output::data(&format!("{{\n  {}\n}}\n", members.join(",\n").replace('\n', "\n  ")));
    }
    output::data(&sections.concat())
}

impl ExportArgs {
    fn section<K: Kind>(&self, all: &[ConfigurationSection]) -> Result<String, Failure> {
        let Some(section) = all.iter().find(|it| it.name == K::SECTION) else {
            return Ok(String::new());
        };
        let entries: BTreeMap<String, K> =
            serde_json::from_str(&section.json).map_err(|error| {
                Failure::new(format!("cannot read the section {}", K::SECTION))
                    .caused_by(&error)
                    .hint("use a newer release of muster")
            })?;
        match self.output {
            Format::Json => json_member(&entries),
            Format::Yaml => yaml_section(&entries),
        }
    }
}

/// A section as a member of the exported JSON object.
fn json_member<K: Kind>(entries: &BTreeMap<String, K>) -> Result<String, Failure> {
    let json = serde_json::to_string_pretty(entries).map_err(|error| {
        Failure::new("cannot format the output as JSON").caused_by(&error).exit(Exit::Internal)
    })?;
    Ok(format!("\"{}\": {json}", K::SECTION))
}

fn yaml_section<K: Kind>(entries: &BTreeMap<String, K>) -> Result<String, Failure> {
    if entries.is_empty() {
        return Ok(format!("{}: {{}}\n", K::SECTION));
    }

    let options = serde_saphyr::ser_options! {
        compact_list_indent: false,
        // Long lines are not folded.
        folded_wrap_chars: usize::MAX,
    };
    let section = BTreeMap::from([(K::SECTION, entries)]);
    serde_saphyr::to_string_with_options(&section, options).map_err(|error| {
        Failure::new("cannot format the output as YAML").caused_by(&error).exit(Exit::Internal)
    })
}
