//! The flag `--raw`, which prints whole messages.

use std::fmt::Write as _;

use clap::{Args, ValueEnum};

use crate::client::config::document::Node;
use crate::output::Failure;

#[derive(Debug, Args)]
pub(crate) struct Raw {
    /// Print the whole message.
    #[arg(long)]
    pub(crate) raw: bool,
    /// Format of the message.
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

impl Raw {
    /// Rejects YAML without `--raw`, before any request.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.output == Some(Format::Yaml) && !self.raw {
            return Err(Failure::pachctl("cannot set --output (-o) without --raw"));
        }
        Ok(())
    }

    /// Whether `-o json` asks for one document, as it does for every other command.
    pub(crate) fn is_plain_json(&self) -> bool {
        self.output == Some(Format::Json) && !self.raw
    }

    /// Formats a message with these fields; JSON has no newline at the end.
    pub(crate) fn print(&self, fields: Vec<(String, Node)>) -> String {
        match self.output {
            // JSON values are valid YAML.
            Some(Format::Yaml) => fields.iter().fold(String::new(), |mut text, (name, value)| {
                let _ = writeln!(text, "{name}: {value}");
                text
            }),
            Some(Format::Json) | None => Node::Map(fields).to_string(),
        }
    }
}

/// A field of a message; none if it is empty.
pub(crate) fn text(name: &str, value: &str) -> Option<(String, Node)> {
    (!value.is_empty()).then(|| (name.to_owned(), Node::Text(value.to_owned())))
}

pub(crate) fn flag(name: &str, value: bool) -> Option<(String, Node)> {
    value.then(|| (name.to_owned(), Node::Bool(true)))
}

pub(crate) fn number(name: &str, value: u32) -> Option<(String, Node)> {
    (value != 0).then(|| (name.to_owned(), Node::Number(value.into())))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn unset_fields_are_omitted() {
        let fields = || {
            let fields =
                [text("id", "a\"b"), text("none", ""), flag("paused", true), number("n", 3)];
            fields.into_iter().flatten().collect()
        };
        let print = |output| Raw { raw: true, output }.print(fields());
        expect![[r#"
            {
              "id": "a\"b",
              "paused": true,
              "n": 3
            }"#]]
        .assert_eq(&print(None));
        expect![[r#"
            id: "a\"b"
            paused: true
            n: 3
        "#]]
        .assert_eq(&print(Some(Format::Yaml)));
    }

    #[test]
    fn only_yaml_requires_raw() {
        assert!(Raw { raw: false, output: Some(Format::Yaml) }.check().is_err());
        assert!(Raw { raw: false, output: Some(Format::Json) }.check().is_ok());
        assert!(Raw { raw: true, output: Some(Format::Json) }.check().is_ok());
    }
}
