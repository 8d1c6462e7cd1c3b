//! The `muster` command that does the same as a page.

use muster_views::shell::quote;

use std::fmt;

/// A command line for a POSIX shell.
#[derive(Clone, Debug, Default)]
pub(super) struct Command {
    words: Vec<String>,
    arguments: Vec<String>,
}

/// `words` are the subcommand and its constant flags.
pub(super) fn muster(words: &str) -> Command {
    Command { words: vec![format!("muster {words}")], arguments: Vec::new() }
}

impl Command {
    /// Adds a flag, unless its value is empty.
    pub(super) fn flag(mut self, name: &str, value: &str) -> Command {
        if !value.is_empty() {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            self.words.push(format!("{name}{separator}{}", quote(value)));
        }
        self
    }

    pub(super) fn argument(mut self, value: &str) -> Command {
        self.arguments.push(value.to_owned());
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words.join(" "))?;
        if self.arguments.iter().any(|argument| argument.starts_with('-')) {
            f.write_str(" --")?;
        }
        self.arguments.iter().try_for_each(|argument| write!(f, " {}", quote(argument)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_users_stays_one_argument() {
        let command = muster("cluster update").flag("--tier", "").flag("--region", "-x");
        assert_eq!(command.argument("-a").to_string(), "muster cluster update --region=-x -- -a");
        let command = muster("cluster describe").argument("a'; rm $HOME");
        assert_eq!(command.to_string(), r"muster cluster describe 'a'\''; rm $HOME'");
    }
}
