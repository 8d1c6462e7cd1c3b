//! The help of the program and of its commands, and the man pages.

use std::fs;

use crate::support::cli::Cli;

fn command_names() -> Vec<String> {
    let program = muster_tools::program::definitions();
    let mut names: Vec<_> = program.get_subcommands().map(|it| it.get_name().to_owned()).collect();
    names.sort();
    names
}

#[test]
fn the_help_lists_each_command_in_exactly_one_group() {
    let cli = Cli::new();
    let help = cli.ok(&["--help"]);
    assert_eq!((cli.ok(&["help"]), cli.ok(&[])), (help.clone(), cli.ok(&["-h"])));
    let mut listed = Vec::new();
    for (heading, names) in muster_tools::program::help::COMMAND_GROUPS {
        let (_, group) = help.split_once(&format!("\n{heading}:\n")).unwrap();
        let lines: Vec<&str> = group.lines().take_while(|line| !line.is_empty()).collect();
        assert_eq!(lines.len(), names.len(), "{heading} has an unknown command");
        for line in lines {
            assert!(line.len() <= 80, "shorten the first sentence: {line}");
            listed.push(line.split_whitespace().next().unwrap());
        }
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
    for name in command_names() {
        let help = cli.ok(&["help", &name]);
        assert!(help.contains(&format!("Usage: muster {name}")), "{help}");
        assert!(!help.contains("Run Muster:"), "{help}");
        assert!(completion.contains(&format!("-a \"{name}\"")), "{name}");
        assert!(index.contains(&format!("muster-{name}(1)")), "{name}");
        assert!(cli.home().join(format!("pages/muster-{name}.1")).exists(), "{name}");
    }
}
