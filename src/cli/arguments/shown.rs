//! The flag `--output` of the commands that Muster shares with pachctl.

use clap::Args;
use serde::Serialize;

use crate::client::remote::Format;
use crate::output::{self, Failure};

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Shown {
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Shown {
    pub(crate) fn is_json(self) -> bool {
        self.output == Format::Json
    }

    pub(crate) fn print_secret(self, text: &str, json: &impl Serialize) -> Result<(), Failure> {
        output::prepare_for_secret()?;
        self.print(text, json)
    }

    pub(crate) fn print(self, text: &str, json: &impl Serialize) -> Result<(), Failure> {
        match self.output {
            Format::Table => output::data(text),
            Format::Json => output::data(&output::json_text(json)),
        }
    }
}

// For the commands at which pachctl accepts and ignores further arguments.
#[derive(Debug, Args)]
pub(crate) struct ShownWithIgnored {
    #[command(flatten)]
    pub(crate) shown: Shown,
    #[arg(hide = true)]
    ignored: Vec<String>,
}
