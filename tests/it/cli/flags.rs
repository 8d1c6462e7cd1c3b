//! Invalid values for every flag: an error message, but no panic.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::cli::Cli;
use crate::support::replicas::muster;

/// Commands that accept the value and keep running are killed after this time.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of concurrent commands.
const CONCURRENCY: usize = 8;

#[test]
fn an_empty_value_causes_no_panic() {
    try_every_flag(b"");
}

#[test]
fn a_control_character_causes_no_panic() {
    try_every_flag(b"\x01\n\x7f");
}

#[test]
fn invalid_utf8_causes_no_panic() {
    try_every_flag(b"\xff\xfe");
}

#[test]
fn a_huge_value_causes_no_panic() {
    try_every_flag(&vec![b'x'; 100_000]);
}

#[test]
fn a_negative_number_causes_no_panic() {
    try_every_flag(b"-1");
}

fn try_every_flag(value: &[u8]) {
    let cli = Cli::new();
    let mut definitions = muster_tools::program::definitions();
    let mut flags = BTreeMap::new();
    collect_flags(&definitions, &[], &mut flags);
    assert!(flags.len() > 150, "{flags:?}");

    // The parser gets every call in this process. All commands report its errors with the same
    // code, so a real process is started only once for each kind of error.
    let mut calls = Vec::new();
    let mut seen_errors = BTreeSet::new();
    for flag in flags.values() {
        let words = flag.call_with(value);
        let arguments = [&[OsString::from("muster")], words.as_slice()].concat();
        let needs_process = match definitions.try_get_matches_from_mut(arguments) {
            Ok(_) => true,
            Err(error) => seen_errors.insert(format!("{:?}", error.kind())),
        };
        if needs_process {
            calls.push(words);
        }
    }
    assert!(calls.len() > 20, "only {} calls reach a command", calls.len());

    std::thread::scope(|scope| {
        for share in 0..CONCURRENCY {
            let (cli, calls) = (&cli, &calls);
            scope.spawn(move || {
                for words in calls.iter().skip(share).step_by(CONCURRENCY) {
                    assert_no_panic(cli, words);
                }
            });
        }
    });
}

#[derive(Debug)]
struct Flag {
    command: Vec<String>,
    name: String,
    takes_host: bool,
}

impl Flag {
    fn call_with(&self, value: &[u8]) -> Vec<OsString> {
        let mut argument = OsString::from(&self.name);
        argument.push("=");
        // Alone, `-1` is a valid host name, which the command would resolve.
        if self.takes_host && value == b"-1" {
            argument.push("127.0.0.1:");
        }
        argument.push(OsStr::from_bytes(value));

        let mut words: Vec<OsString> = self.command.iter().map(OsString::from).collect();
        words.push(argument);
        words
    }
}

/// Collects the flags with a value, by their name and description. So a flag that many commands share
/// is tried once.
fn collect_flags(
    definition: &clap::Command,
    command: &[String],
    flags: &mut BTreeMap<String, Flag>,
) {
    for argument in definition.get_arguments().filter(|it| it.get_action().takes_values()) {
        let Some(long) = argument.get_long() else { continue };
        let value = format!("{:?}", argument.get_value_names());
        let flag = Flag {
            command: if command.is_empty() { vec!["version".to_owned()] } else { command.to_vec() },
            name: format!("--{long}"),
            takes_host: ["ADDRESS", "HOST", "URL"].iter().any(|it| value.contains(it)),
        };
        flags.entry(format!("{long} {:?}", argument.get_help())).or_insert(flag);
    }
    for subcommand in definition.get_subcommands().filter(|it| !it.is_hide_set()) {
        let words = [command, &[subcommand.get_name().to_owned()]].concat();
        collect_flags(subcommand, &words, flags);
    }
}

fn assert_no_panic(cli: &Cli, words: &[OsString]) {
    let errors = tempfile::tempfile().unwrap();
    // Commands must not find files of each other.
    let here = tempfile::tempdir().unwrap();
    let mut child = muster()
        .args(words)
        .env("HOME", cli.home())
        .current_dir(here.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(errors.try_clone().unwrap())
        .process_group(0)
        .spawn()
        .unwrap();
    let code = wait_or_kill(&mut child);
    let error = read(errors);
    let shown: String = format!("{words:?}").chars().take(200).collect();
    assert!(!error.contains("panicked"), "{shown}: {error}");
    if let Some(code) = code {
        assert!([0, 1, 2, 8, 70, 74, 78].contains(&code), "{shown}: {code}: {error}");
        assert!(code == 0 || !error.is_empty(), "{shown}: no error message");
    }
}

/// The exit code, or `None` if the command was killed.
fn wait_or_kill(child: &mut Child) -> Option<i32> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait().unwrap() {
            return Some(status.code().unwrap_or(-1));
        }
        #[expect(clippy::disallowed_methods, reason = "polls with a timeout")]
        std::thread::sleep(Duration::from_millis(2));
    }
    // Including its child processes.
    let group = format!("-{}", child.id());
    assert!(Command::new("kill").args(["-9", "--", &group]).status().unwrap().success());
    child.wait().unwrap();
    None
}

fn read(mut file: std::fs::File) -> String {
    use std::io::{Read as _, Seek as _};
    file.rewind().unwrap();
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}
