//! The help of the program and of its commands, and the man pages.

use std::fs;

use muster_tools::program::help::COMMAND_GROUPS;

use crate::support::cli::Cli;

fn command_names() -> Vec<String> {
    let program = muster_tools::program::definitions();
    let mut names: Vec<_> = program
        .get_subcommands()
        .filter(|it| !it.is_hide_set())
        .map(|it| it.get_name().to_owned())
        .collect();
    names.sort();
    names
}

#[test]
fn the_help_lists_each_command_in_exactly_one_group() {
    let cli = Cli::new();
    let help = cli.ok(&["--help"]);
    assert_eq!((cli.ok(&["help"]), cli.ok(&[])), (help.clone(), cli.ok(&["-h"])));
    assert!(help.lines().count() <= 47, "{help}");

    let both = help + &cli.ok(&["help", "pachctl"]);
    let mut listed: Vec<&str> =
        COMMAND_GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    for name in &listed {
        assert!(both.split([' ', ',', '\n', '`']).any(|word| word == *name), "{name}");
    }
    listed.sort_unstable();
    assert_eq!(listed, command_names());
}

#[test]
fn each_command_has_its_own_help_completion_and_man_page() {
    let cli = Cli::new();
    let completion = cli.ok(&["completion", "fish"]);
    cli.ok(&["man", "pages"]);
    let index = fs::read_to_string(cli.home().join("pages/muster.1")).unwrap().replace("\\-", "-");
    for name in command_names().into_iter().filter(|name| name != "pachctl") {
        let help = cli.ok(&["help", &name]);
        assert!(help.contains(&format!("Usage: muster {name}")), "{help}");
        assert!(!help.contains("Monitor clusters:"), "{help}");
        assert!(completion.contains(&format!("-a \"{name}\"")), "{name}");
        assert!(index.contains(&format!("muster-{name}(1)")), "{name}");
        assert!(cli.home().join(format!("pages/muster-{name}.1")).exists(), "{name}");
    }
}
