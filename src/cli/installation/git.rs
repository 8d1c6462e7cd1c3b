//! Keeps the secrets of an installation out of Git.

use std::path::Path;
use std::process::Command;

use muster_views::shell::quote;

use super::files;
use crate::output::{self, Failure};

const GITIGNORE: &str = include_str!("templates/gitignore");

fn secret_patterns() -> impl Iterator<Item = &'static str> {
    GITIGNORE.lines().filter(|line| line.starts_with('/'))
}

/// Completes the `.gitignore`, and warns about secrets for which it comes too late.
pub(super) fn protect_secrets(installation: &Path) -> Result<(), Failure> {
    complete_gitignore(&installation.join(".gitignore"))?;

    let tracked: Vec<String> = secret_patterns()
        .map(|pattern| pattern.trim_matches('/'))
        .filter(|path| is_tracked(installation, path))
        .map(quote)
        .collect();
    if !tracked.is_empty() {
        output::write_stderr_line(&format!(
            "warning: Git already tracks secrets of this installation, which .gitignore does not undo. Run \
             `git -C {} rm -r --cached {}`. They stay in the history, so replace them if others can read it",
            quote(&installation.to_string_lossy()),
            tracked.join(" ")
        ));
    }
    Ok(())
}

fn complete_gitignore(file: &Path) -> Result<(), Failure> {
    if !file.exists() {
        return files::write(file, GITIGNORE);
    }

    let existing = files::read(file)?;
    let is_missing = |pattern: &&str| existing.lines().all(|line| line.trim() != *pattern);
    let missing: Vec<&str> = secret_patterns().filter(is_missing).collect();
    if missing.is_empty() {
        return Ok(());
    }
    // Later lines take precedence, so the user's own exceptions stay in effect.
    files::write(file, output::lines(missing) + &existing)
}

/// False if Git is not installed, or the directory is not in a repository.
fn is_tracked(directory: &Path, path: &str) -> bool {
    let listed = Command::new("git").current_dir(directory).args(["ls-files", "--", path]).output();
    listed.is_ok_and(|listed| !listed.stdout.is_empty())
}
