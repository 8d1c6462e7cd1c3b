//! The OpenID Connect settings of the auth service.

use clap::Args;
use muster_config::OidcDocument;
use muster_pachyderm::auth_v2::{GetConfigurationRequest, OidcConfig, SetConfigurationRequest};

use super::ServerArgs;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};
use crate::pachctl::input;

#[derive(Debug, Args)]
pub(crate) struct GetConfig {
    #[command(flatten)]
    on: ServerArgs,
    /// Output format: `json` or `yaml`.
    #[arg(short, long, default_value = "json")]
    output_format: String,
}

#[derive(Debug, Args)]
pub(crate) struct SetConfig {
    #[command(flatten)]
    on: ServerArgs,
    /// YAML or JSON file; `-` is standard input.
    #[arg(short, long, default_value = "-")]
    file: String,
}

impl GetConfig {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = Server::open(invocation, self.on.context_kind()).await?;
        let response =
            server.call(server.auth().get_configuration(GetConfigurationRequest {})).await;
        let Some(found) = response.map_err(|status| failure_without_code(&status))?.configuration
        else {
            return output::data("no auth config set\n");
        };
        let document = OidcDocument::from(found);
        let text = match self.output_format.to_lowercase().as_str() {
            "json" | "" => document.json().map(|json| format!("{json}\n")),
            "yaml" => document.yaml(),
            _ => {
                let format = &self.output_format;
                let text =
                    format!("unrecognized encoding: {format:?} (must be \"yaml\" or \"json\")");
                return Err(Failure::pachctl(text));
            }
        };
        // pachctl prints an extra empty line.
        output::secret(&format!("{}\n", text.map_err(Failure::pachctl)?))
    }
}

impl SetConfig {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        if self.file.is_empty() {
            return Err(Failure::pachctl("must set input file (use \"-\" to read from stdin)"));
        }
        let server = Server::open(invocation, self.on.context_kind()).await?;
        let request = SetConfigurationRequest { configuration: Some(read(&self.file)?) };
        let response = server.call(server.auth().set_configuration(request)).await;
        response.map_err(|status| failure_without_code(&status))?;
        server.confirm("Stored the OpenID Connect settings");
        Ok(())
    }
}

fn read(file: &str) -> Result<OidcConfig, Failure> {
    let text = input::read(file).map_err(Failure::pachctl)?;
    let invalid = |reason: String| Failure::pachctl(format!("could not parse config: {reason}"));
    let given = OidcDocument::read(&text).map_err(invalid)?;
    let keys = muster_config::read(&text).map(muster_config::ignored_keys::<OidcDocument>);
    input::refuse_unknown(&keys.unwrap_or_default()).map_err(invalid)?;
    Ok(given.into())
}
