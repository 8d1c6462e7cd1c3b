//! The kind, the name and the URLs of a receiver, as positional arguments or as flags.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Args, Command, ValueEnum as _};

use super::ReceiverKind;
use crate::output::{Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands. A flag takes the place of its
// positional argument, and the remaining ones move up, so the positions are plain text until `resolve`.
#[derive(Debug, Args)]
pub(super) struct DestinationArgs {
    /// Kind of the receiver.
    #[arg(id = "kind", index = 1, value_name = "KIND", value_parser = KindOrName)]
    first: Option<String>,
    /// Letters, digits, `-`, `_` and `.`.
    #[arg(id = "name", index = 2, value_name = "NAME")]
    second: Option<String>,
    /// One URL; for an Alertmanager, those of all replicas, such as `http://alerts.example:9093`. For
    /// `email`: `smtp://HOST:587` with STARTTLS, or `smtps://HOST:465`. Optional for `pagerduty`. A path
    /// or query is never shown again. A URL as `list` shows it means the stored one.
    #[arg(id = "urls", index = 3, value_name = "URL")]
    others: Vec<String>,
    #[arg(id = "kind_flag", long = "type", alias = "kind", value_name = "KIND", hide = true)]
    kind: Option<ReceiverKind>,
    #[arg(id = "name_flag", long = "name", value_name = "NAME", hide = true)]
    name: Option<String>,
    #[arg(id = "url_flag", long = "url", value_name = "URL", hide = true)]
    urls: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) kind: Option<ReceiverKind>,
    pub(super) name: String,
    pub(super) urls: Vec<String>,
}

impl DestinationArgs {
    pub(super) fn resolve(self) -> Result<Destination, Failure> {
        let mut words: Vec<String> =
            self.first.into_iter().chain(self.second).chain(self.others).collect();

        // A receiver may be named like its kind, as in `receiver update slack URL`. No name contains `://`.
        let has_other_name =
            self.name.is_some() || words.get(1).is_some_and(|word| !word.contains("://"));
        let mut kind = self.kind;
        if kind.is_none() && has_other_name {
            kind = words.first().and_then(|word| ReceiverKind::from_str(word, false).ok());
            if kind.is_some() {
                words.remove(0);
            }
        }

        let mut words = words.into_iter();
        let name = self.name.or_else(|| words.next());
        let name = name
            .ok_or_else(|| Failure::new("the name of the receiver is missing").exit(Exit::Usage))?;
        Ok(Destination { kind, name, urls: self.urls.into_iter().chain(words).collect() })
    }
}

/// Accepts any text, and lists the kinds in the help and in completions.
#[derive(Clone)]
struct KindOrName;

impl TypedValueParser for KindOrName {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, argument, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            ReceiverKind::value_variants().iter().filter_map(ReceiverKind::to_possible_value),
        ))
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn flags_and_positional_arguments_can_be_mixed() {
        let slack = Some(ReceiverKind::Slack);
        for (line, kind, name, urls) in [
            ("slack ops a://1", slack, "ops", "a://1"),
            ("ops --url=a://1?b=c --type slack", slack, "ops", "a://1?b=c"),
            ("slack a://1 --name ops", slack, "ops", "a://1"),
            ("slack slack", slack, "slack", ""),
            ("slack a://1 a://2", None, "slack", "a://1 a://2"),
            ("slack", None, "slack", ""),
            ("--name ops", None, "ops", ""),
        ] {
            let command = DestinationArgs::augment_args(Command::new("test").no_binary_name(true));
            let arguments =
                DestinationArgs::from_arg_matches(&command.get_matches_from(line.split(' ')));
            let found = arguments.unwrap().resolve().unwrap();
            assert_eq!(
                (found.kind, found.name.as_str(), found.urls.join(" ").as_str()),
                (kind, name, urls),
                "{line}"
            );
        }
    }
}
