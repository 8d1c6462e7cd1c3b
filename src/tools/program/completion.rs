//! `muster completion SHELL`.

use clap::{Args, Command, ValueEnum};
use clap_complete::Shell;
use muster_cli::output;
use muster_cli::output::Failure;

/// Print a shell completion script.
#[derive(Debug, Args)]
pub(crate) struct Completion {
    /// The shell that runs the script.
    shell: ShellName,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ShellName {
    /// `source <(muster completion bash)`
    Bash,
    /// `muster completion zsh > "${fpath[1]}/_muster"`
    Zsh,
    /// `muster completion fish > ~/.config/fish/completions/muster.fish`
    Fish,
}

pub(crate) fn run(command: &Completion) -> Result<(), Failure> {
    output::data(&script(command.shell))
}

/// clap would offer hidden commands too, and cannot remove a command, so the visible ones are copied.
fn without_hidden(command: &Command) -> Command {
    if !command.has_subcommands() {
        return command.clone();
    }
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set()).map(without_hidden);
    // clap takes only static names. The program exits after printing the script.
    let name: &'static str = command.get_name().to_owned().leak();
    Command::new(name)
        .about(command.get_about().cloned().unwrap_or_default())
        .args(command.get_arguments())
        .subcommands(visible)
}

fn script(shell: ShellName) -> String {
    let shell = match shell {
        ShellName::Bash => Shell::Bash,
        ShellName::Zsh => Shell::Zsh,
        ShellName::Fish => Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(
        shell,
        &mut without_hidden(&crate::program::definitions()),
        "muster",
        &mut script,
    );
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_contain_the_subcommands() {
        for shell in [ShellName::Bash, ShellName::Zsh, ShellName::Fish] {
            assert!(script(shell).contains("import-kube"), "{shell:?}");
        }
    }

    #[test]
    fn command_definitions_are_valid() {
        crate::program::definitions().debug_assert();
    }
}
