//! The output of the `list` commands: for people, for programs, and for pipes.

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::Value;

use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::output::{self, Failure};

// Not doc comments: clap would print them as the descriptions of the commands.
#[derive(Debug, Args)]
pub struct ListOptions {
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub style: ListStyle,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct ListStyle {
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: ListFormat,
    #[command(flatten)]
    headers: Headers,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Headers {
    /// Print only the rows of the table, without its header and summary.
    #[arg(long)]
    pub no_headers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ListFormat {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
    /// Only the names or IDs, one per line.
    Name,
}

/// A list in each of its formats.
pub struct Listing {
    /// One for each entry.
    pub names: Vec<String>,
    /// The table with its header and summary.
    pub text: String,
    /// One line for each entry.
    pub rows: String,
    pub json: Value,
}

impl Listing {
    /// For a `text` that starts with a table, which has a header and a row for each name.
    pub fn of_table(names: Vec<String>, text: String, json: impl Serialize) -> Listing {
        let json = output::to_json(json);
        Listing { rows: table_rows(&text, names.len()), names, text, json }
    }
}

/// The first rows of the table at the start of a text.
pub(crate) fn table_rows(text: &str, rows: usize) -> String {
    output::lines(text.lines().skip(1).take(rows))
}

impl ListOptions {
    pub async fn connect(&self, invocation: &Invocation) -> Result<Server, Failure> {
        self.connection.connect(invocation).await
    }

    pub fn print(&self, listing: Listing) -> Result<(), Failure> {
        self.style.print(listing)
    }
}

impl ListStyle {
    pub(crate) fn print(self, listing: Listing) -> Result<(), Failure> {
        output::data(&match self.output {
            ListFormat::Table if self.headers.no_headers => listing.rows,
            ListFormat::Table => listing.text,
            ListFormat::Json => format!("{:#}\n", listing.json),
            ListFormat::Name => output::lines(listing.names),
        })
    }
}
