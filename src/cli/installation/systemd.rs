//! The user and the unit of an installed replica.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use muster_views::shell::quote;
use toml::Table;

use super::files::{self, Owner};
use super::settings::{self, BACKUP_FOLDER, CONFIG_FOLDER, DATA_FOLDER};
use crate::output::{Exit, Failure};

const USER: &str = "muster";
const UNIT: &str = "muster.service";
const UNIT_TEXT: &str = include_str!("../../../deploy/systemd/muster.service");

/// The unit hides these folders from the replica, or gives it temporary ones.
const HIDDEN_FOLDERS: [&str; 4] = ["/home", "/root", "/tmp", "/var/tmp"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activation {
    Reload,
    Restart,
}

/// Creates the user and the folder of the settings, unless a package has done so.
pub(super) fn prepare_host() -> Result<Owner, Failure> {
    if run("id", &["-u"])? != "0" || run("systemctl", &["daemon-reload"]).is_err() {
        return Err(Failure::new("installing the service needs root and systemd")
            .hint("use sudo, or install into a directory with --to DIR"));
    }
    if run("id", &[USER]).is_err() {
        run(
            "useradd",
            &["--system", "--user-group", "--home-dir", DATA_FOLDER, "--shell", "/bin/false", USER],
        )?;
    }
    create_public_folder(CONFIG_FOLDER.as_ref())?;

    let id = |flag| {
        let id = run("id", &[flag, USER])?.parse::<u32>();
        id.map_err(|error| Failure::new("cannot look up the user muster").caused_by(&error))
    };
    Ok(Owner { user: id("-u")?, group: id("-g")? })
}

/// A shared folder is never created: if its mount is missing, the backups would scatter over the
/// hosts, and a lost group would start empty.
pub(super) fn prepare_backup_folder(folder: &Path, owner: Owner) -> Result<(), Failure> {
    if folder == Path::new(BACKUP_FOLDER) && !folder.exists() {
        create_public_folder(folder.parent().unwrap_or(folder))?;
        files::create_private_folder(folder)?;
        chown(folder, Some(owner.user), Some(owner.group))
            .map_err(|error| files::failure("create", folder, &error))?;
    }

    let refusal = Failure::new(format!(
        "nothing was installed: the replica cannot write backups to {}",
        folder.display()
    ))
    .exit(Exit::InvalidConfig);
    if let Some(hidden) = HIDDEN_FOLDERS.into_iter().find(|hidden| folder.starts_with(hidden)) {
        return Err(refusal.hint(format!(
            "set backup-to to a directory outside {hidden}, and run muster bundle"
        )));
    }
    let tested =
        Command::new("test").arg("-w").arg(folder).uid(owner.user).gid(owner.group).status();
    if !tested.is_ok_and(|status| status.success()) {
        return Err(refusal.hint(remedy_for_backup_folder(folder, owner)));
    }
    Ok(())
}

fn remedy_for_backup_folder(folder: &Path, owner: Owner) -> String {
    match fs::metadata(folder).map(|folder| folder.uid()) {
        Err(_) => "mount that directory".to_owned(),
        Ok(0) => {
            format!(
                "mount the backup directory, and run: sudo chown {USER} {}",
                quote(&folder.to_string_lossy())
            )
        }
        Ok(user) if user == owner.user => "mount it for writing".to_owned(),
        // Giving the folder to this host's user would lock out the other hosts.
        Ok(user) => format!(
            "the user {USER} needs the same ID on all hosts: sudo usermod --non-unique --uid {user} {USER}"
        ),
    }
}

pub(super) fn configure(settings: &Table, restore: &[String]) -> Result<(), Failure> {
    if run("systemctl", &["cat", UNIT]).is_err() {
        let program = std::env::current_exe();
        let program =
            program.map_err(|error| Failure::new("cannot find this program").caused_by(&error))?;
        let unit = UNIT_TEXT
            .replace("=/usr/bin/muster", &format!("={}", word(&program.to_string_lossy())));
        write_public(&Path::new("/etc/systemd/system").join(UNIT), &unit)?;
    }

    // The minus lets the replica start while the server of that folder is down.
    let writable =
        |folder: &Path| format!("ReadWritePaths={}", word(&format!("-{}", folder.display())));
    let backups = settings::backup_folder(settings).map(writable);
    set_drop_in(&format!("/etc/systemd/system/{UNIT}.d/backups.conf"), backups)?;
    let audit = settings::audit_folder(settings).map(writable);
    set_drop_in(&format!("/etc/systemd/system/{UNIT}.d/audit.conf"), audit)?;
    // This one ends with the next boot, so that it does not decide about a later loss.
    let words: Vec<String> = restore.iter().map(|variable| word(variable)).collect();
    let restore = (!words.is_empty()).then(|| format!("Environment={}", words.join(" ")));
    set_drop_in(&format!("/run/systemd/system/{UNIT}.d/restore.conf"), restore)?;

    run("systemctl", &["daemon-reload"])?;
    run("systemctl", &["enable", UNIT]).map(drop)
}

/// Fails with the replica's own error.
pub(super) fn activate(activation: Activation) -> Result<(), Vec<String>> {
    let verb = match activation {
        Activation::Reload => "reload-or-restart",
        Activation::Restart => "restart",
    };
    let cursor = journal_cursor();
    // Earlier failures must not make systemd refuse this start. An unused unit has none to reset.
    drop(run("systemctl", &["reset-failed", UNIT]));

    let Err(failure) = run("systemctl", &[verb, UNIT]) else { return Ok(()) };
    let error = last_error(&journal_after(cursor.as_deref()));
    Err(if error.is_empty() { vec![failure.summary()] } else { error })
}

/// Stops a replica whose first start has failed, which systemd would otherwise repeat.
pub(super) fn retire() {
    // The failure of the start is the one to report.
    drop(run("systemctl", &["disable", "--now", UNIT]));
}

/// The present end of the journal.
fn journal_cursor() -> Option<String> {
    let shown = run("journalctl", &["--quiet", "--lines=1", "--show-cursor"]).ok()?;
    Some(shown.rsplit_once("-- cursor: ")?.1.to_owned())
}

/// By identifier, because the last lines of a process that has ended may belong to no unit.
fn journal_after(cursor: Option<&str>) -> String {
    drop(run("journalctl", &["--sync"]));
    let start = cursor.map_or_else(|| "--lines=20".to_owned(), |it| format!("--after-cursor={it}"));
    run("journalctl", &["--quiet", "--identifier=muster", "--output=cat", &start])
        .unwrap_or_default()
}

/// The last message with which the program has ended, and its causes.
fn last_error(journal: &str) -> Vec<String> {
    let mut error = Vec::new();
    for line in journal.lines().map(str::trim) {
        if let Some(message) = line.strip_prefix("error: ") {
            error = vec![message.to_owned()];
        } else if let Some(cause) = line.strip_prefix("cause: ") {
            error.push(cause.to_owned());
        }
    }
    error
}

/// What the replica has last told systemd.
pub(super) fn status() -> String {
    run("systemctl", &["show", "--property=StatusText", "--value", UNIT]).unwrap_or_default()
}

/// One word in a unit file.
fn word(text: &str) -> String {
    serde_json::json!(text).to_string().replace('%', "%%")
}

fn set_drop_in(path: &str, setting: Option<String>) -> Result<(), Failure> {
    let path = Path::new(path);
    match setting {
        Some(setting) => write_public(
            path,
            &format!("# muster install writes this file.\n[Service]\n{setting}\n"),
        ),
        None => files::set(None, path, None),
    }
}

fn write_public(path: &Path, text: &str) -> Result<(), Failure> {
    create_public_folder(path.parent().unwrap_or(path))?;
    files::write(path, text)?;
    set_mode(path, 0o644)
}

fn create_public_folder(path: &Path) -> Result<(), Failure> {
    if path.exists() {
        return Ok(());
    }
    files::create_private_folder(path)?;
    set_mode(path, 0o755)
}

fn set_mode(path: &Path, mode: u32) -> Result<(), Failure> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(|error| files::failure("write", path, &error))
}

/// Returns the output of a program that has succeeded.
fn run(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let failed = || Failure::new(format!("{program} {} has failed", arguments.join(" ")));
    let ran = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| failed().caused_by(&error))?;
    if !ran.status.success() {
        return Err(failed().cause(String::from_utf8_lossy(&ran.stderr)));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).trim().to_owned())
}
