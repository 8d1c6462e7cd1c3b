//! Finds and reads the files of `--file`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use muster_text::file_name;

use super::document::Document;
use super::problem::{Problems, Source};
use super::secret::Directory;
use super::{csv, yaml};
use crate::output::{Exit, Failure};

const YAML_EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
const CSV_EXTENSIONS: [&str; 2] = ["csv", "tsv"];
const SCHEMA_SUFFIX: &str = ".schema.json";

/// Whether the files in the subdirectories of a given directory are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    TopLevel,
    Recursive,
}

/// Merges all files into one document, or fails with all their problems.
pub(super) fn read(paths: &[PathBuf], depth: Depth) -> Result<Document, Failure> {
    let mut document = Document::default();
    let mut problems = Problems::default();
    for file in distinct_files(paths, depth)?.values() {
        merge_file(file, &mut document, &mut problems)?;
    }

    problems.into_result()?;
    if document.is_empty() {
        // Probably the command that should have written them has failed.
        return Err(Failure::new("the files have no sections")
            .hint("muster export prints the format")
            .exit(Exit::Usage));
    }
    Ok(document)
}

fn merge_file(
    file: &Path,
    document: &mut Document,
    problems: &mut Problems,
) -> Result<(), Failure> {
    let (name, text) = if file == Path::new("-") {
        ("standard input".to_owned(), muster_text::read_from(io::stdin()))
    } else {
        (file_name(file).into_owned(), muster_text::read(file))
    };
    let text = text.map_err(|error| unreadable(&name).caused_by(&error))?;
    let source = Rc::new(Source { name, directory: Directory::of(file) });

    let is_csv = has_extension(file, &CSV_EXTENSIONS)
        || (!has_extension(file, &YAML_EXTENSIONS) && csv::has_header(&text));
    if is_csv {
        csv::read(&source, &text, document, problems);
    } else {
        yaml::read(&source, &text, document, problems);
    }
    Ok(())
}

/// For `--prune` without `--recursive`, which would delete what the files in subdirectories declare.
pub(super) fn require_no_unread_files(paths: &[PathBuf]) -> Result<(), Failure> {
    let read = distinct_files(paths, Depth::TopLevel)?;
    let all = distinct_files(paths, Depth::Recursive)?;
    let Some((_, unread)) = all.iter().find(|(canonical, _)| !read.contains_key(*canonical)) else {
        return Ok(());
    };
    Err(Failure::new("--prune would delete what the files in subdirectories declare")
        .cause(format!("{} is not read", file_name(unread)))
        .hint("add -R, or name the files instead of their directory")
        .exit(Exit::Usage))
}

/// The files at these paths, by their canonical paths.
fn distinct_files(paths: &[PathBuf], depth: Depth) -> Result<BTreeMap<PathBuf, PathBuf>, Failure> {
    let mut files = BTreeMap::new();
    for path in paths {
        for file in files_at(path, depth)? {
            let canonical = fs::canonicalize(&file).unwrap_or_else(|_| file.clone());
            files.entry(canonical).or_insert(file);
        }
    }
    Ok(files)
}

fn files_at(path: &Path, depth: Depth) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let failure = || unreadable(&file_name(path));
    let files = files_in(path, depth).map_err(|error| failure().caused_by(&error))?;
    if files.is_empty() {
        return Err(failure().cause("it has no file that ends with .yaml, .yml, .json or .csv"));
    }
    Ok(files)
}

/// Ordered by name, without hidden files, the lock files of Excel, and schemas.
fn files_in(directory: &Path, depth: Depth) -> io::Result<Vec<PathBuf>> {
    let is_recursive = depth == Depth::Recursive;
    let mut files = Vec::new();
    let mut waiting = vec![directory.to_owned()];
    let mut visited = BTreeSet::new();
    while let Some(directory) = waiting.pop() {
        // Links can form a loop.
        if !visited.insert(fs::canonicalize(&directory)?) {
            continue;
        }

        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(['.', '~']) || name.ends_with(SCHEMA_SUFFIX) {
                continue;
            }

            if is_recursive && path.is_dir() {
                waiting.push(path);
            } else if has_extension(&path, &YAML_EXTENSIONS)
                || has_extension(&path, &CSV_EXTENSIONS)
            {
                files.push(path);
            } else if is_recursive && !path.exists() {
                // It may stand for a directory with files.
                let text = format!("the target of the link {} is missing", file_name(&path));
                return Err(io::Error::other(text));
            }
        }
    }

    files.sort();
    Ok(files)
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension()
        .is_some_and(|actual| extensions.iter().any(|known| actual.eq_ignore_ascii_case(known)))
}

fn unreadable(name: &str) -> Failure {
    Failure::new(format!("cannot read {name}")).exit(Exit::Usage)
}
