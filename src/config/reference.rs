//! Generates the configuration reference of the manual from the definitions of the settings.

use std::fmt::Write as _;

use expect_test::expect_file;

use super::changes::RELOADABLE;
use super::definitions::{SETTINGS, SettingDefinition, ValueKind};

const INTRODUCTION: &str = "\
# Configuration

All settings of `muster serve`. This page is generated from `src/config/definitions.rs`.

Each setting can be given in three ways. If it is given more than once, the first of these is used:

1. a flag, as in the tables: `--data /var/lib/muster`
2. an environment variable: `MUSTER_DATA=/var/lib/muster`; the name in capitals, with `_` for `-`
3. a TOML file, named by `--config` or `MUSTER_CONFIG`: `data = \"/var/lib/muster\"`

Lists are separated by commas in flags and variables, and are arrays in the file. Muster also reads
[environment variables of Pachyderm](clients.md#environment-variables).

Durations have the same syntax in settings, in the flags of all commands and in documents: one or more numbers with a unit,
such as `500ms`, `1.5h`, `1h30m` or `30d`. The units are `ns`, `us`, `ms`, `s`, `m`, `h` and `d` (24 hours), and `0` needs none.
A duration above 584 years counts as 584 years.

In YAML input, such as connectors and the files of `muster apply`, a text field keeps its value as it is written, even without quotes: `secret: 00123456` is the text `00123456`. Only
`null` in any case, `~` and an empty value mean that the field is not set. In PEM files, everything outside the `BEGIN` and `END` lines is ignored.

`muster serve --check-config` reports all mistakes at once, including those in the keys, certificates and other files that the settings refer to.
`muster serve --print-config` prints each value and where it comes from.
";

/// The headings, each with the first setting below it.
const SECTIONS: [(&str, &str); 12] = [
    ("data", "Replica and listeners"),
    ("initial-cluster", "Group membership"),
    ("data-key-file", "Keys and certificates"),
    ("issuer-ca", "Login"),
    ("no-console", "Console and JSON API"),
    ("insecure", "Clients and license"),
    ("tick", "Consensus and snapshots"),
    ("audit-records", "Audit log"),
    ("backup-schedule", "Backups"),
    ("request-timeout", "Requests and rate limits"),
    ("own-heartbeat-interval", "Heartbeats and shutdown"),
    ("log-format", "Log"),
];

#[test]
fn configuration_reference_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    page.push_str("\nA [reload](../guides/operations.md#reload-the-configuration) applies these settings without a restart:\n\n");
    page.extend(RELOADABLE.map(|name| format!("- `{name}`\n")));

    let mut sections = 0;
    for setting in SETTINGS {
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == setting.name) {
            let _ = write!(page, "\n## {heading}\n\n| flag | default | meaning |\n|---|---|---|\n");
            sections += 1;
        }
        write_row(&mut page, setting);
    }

    assert_eq!(sections, SECTIONS.len());
    expect_file!["../../docs/reference/configuration.md"].assert_eq(&page);
}

fn write_row(page: &mut String, setting: &SettingDefinition) {
    let flag = match setting.kind {
        ValueKind::Switch => format!("--{}", setting.name),
        ValueKind::Single | ValueKind::List => format!("--{} {}", setting.name, setting.value_name),
    };
    // A default that depends on other settings is a part of the help text.
    let (help, default) = match (setting.help.split_once(" [default: "), setting.default) {
        (Some((help, default)), _) => (help, default.trim_end_matches(']').to_owned()),
        (None, "") => (setting.help, String::new()),
        (None, default) => (setting.help, format!("`{default}`")),
    };
    let help = help.replace('|', "\\|");
    let _ = writeln!(page, "| `{}` | {default} | {help} |", flag.replace('|', "\\|"));
}
