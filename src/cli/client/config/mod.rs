//! pachctl's config file: `~/.pachyderm/config.json`.
//!
//! It is shared with pachctl and both Python clients. Muster adds no keys that they do not know,
//! and preserves keys that it does not know itself.

pub(crate) mod context;
pub(crate) mod document;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use muster_base::net::address::Address;
use muster_text::{TextError, parse_error};

use self::context::{Context, canonical_key};
use self::document::Node;
use crate::environment::Environment;

/// Why the config file cannot be used. Most texts are pachctl's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("could not find the config: neither PACH_CONFIG nor HOME is set")]
    NoHome,
    #[error("could not read config at {path:?}: {error}")]
    Unreadable { path: PathBuf, error: TextError },
    #[error("could not parse config json at {path:?}: {reason}")]
    Unparsable { path: PathBuf, reason: String },
    #[error("cannot use config at {}: could not stat parent directory: {error}", path.display())]
    NoFolder { path: PathBuf, error: io::Error },
    #[error("could not write config at {path:?}: {error}")]
    Unwritable { path: PathBuf, error: io::Error },
    #[error(
        "pachctl config error: `{variable}` refers to a context ({name:?}) that does not exist"
    )]
    NoSuchOverride { variable: &'static str, name: String },
    #[error(
        "pachctl config error: no active context configured.\n\n\
         You can fix your config by setting the active context like so: \
         muster config set active-context <context>"
    )]
    NoActive,
    #[error(
        "pachctl config error: pachctl's active {kind}context is {name:?}, \
         but no context named {name:?} has been configured.\n\n\
         You can fix your config by setting the active context like so: \
         muster config set active-{}context <context>",
        kind.replace(' ', "-")
    )]
    Dangling { kind: &'static str, name: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContextKind {
    /// The active context: normally a cluster.
    Active,
    /// The active enterprise context, or the active context if none is set.
    Enterprise,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedContext {
    pub name: String,
    pub context: Context,
}

#[derive(Debug)]
pub(crate) struct ConfigFile {
    path: PathBuf,
    /// Whether the path is from `PACH_CONFIG`: then its folder must exist.
    is_explicit: bool,
    root: Node,
    /// The text on disk, if the file exists.
    stored: Option<String>,
    /// Held from reading to writing.
    _lock: Option<File>,
}

/// How long to wait for another command that changes the file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The file inside a pipeline's container.
const PIPELINE_PATH: &str = "/pachctl/config.json";

fn is_later_in_root(key: &str, than: &str) -> bool {
    is_later(&["user_id", "v1", "v2"], key, than)
}

fn is_later_in_v2(key: &str, than: &str) -> bool {
    let fields = [
        "active_context",
        "active_enterprise_context",
        "contexts",
        "metrics",
        "max_shell_completions",
    ];
    is_later(&fields, key, than)
}

fn is_later(fields: &[&str], key: &str, than: &str) -> bool {
    let place = |key: &str| fields.iter().position(|field| *field == key);
    matches!((place(key), place(than)), (Some(key), Some(than)) if key > than)
}

impl ConfigFile {
    /// Like [`ConfigFile::load`], with a lock against concurrent changes by Muster until this value
    /// is dropped. Do not wait for user input or a server while holding it.
    pub(crate) fn load_to_change(environment: &Environment) -> Result<Self, ConfigError> {
        let (path, is_explicit) = config_path(environment)?;
        let (_, folder) = resolve_links(&path);
        if !is_explicit {
            // An error is reported when the file is saved.
            drop(fs::create_dir_all(&folder));
        }
        let lock = lock(&folder);
        Ok(ConfigFile { _lock: lock, ..ConfigFile::load(environment)? })
    }

    /// Reads the file that `environment` selects. If it does not exist, returns pachctl's initial
    /// config.
    pub(crate) fn load(environment: &Environment) -> Result<Self, ConfigError> {
        let (path, is_explicit) = config_path(environment)?;
        let stored = match muster_text::read(&path) {
            Ok(text) => Some(text),
            Err(TextError::Io(error)) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(ConfigError::Unreadable { path, error }),
        };
        let root = match stored.as_deref().map(str::trim) {
            None | Some("") => Node::Map(Vec::new()),
            Some(text) => parse(text)
                .map_err(|reason| ConfigError::Unparsable { path: path.clone(), reason })?,
        };
        let mut file = ConfigFile { path, is_explicit, root, stored, _lock: None };
        file.migrate(environment);
        Ok(file)
    }

    /// Converts older formats and other spellings to what pachctl writes.
    fn migrate(&mut self, environment: &Environment) {
        if self.root.get("v2").is_none() {
            self.create_v2(environment);
        }
        for name in self.context_names() {
            let Some(mut context) = self.context(&name) else { continue };
            if let Ok(address) = context.pachd_address.parse::<Address>() {
                context.pachd_address = address.to_string();
                self.set_context(&name, &context);
            }
        }
    }

    /// Creates `v2` with one context, from `v1` if the file has it.
    fn create_v2(&mut self, environment: &Environment) {
        let mut context = Node::Map(Vec::new());
        match self.root.get("v1") {
            Some(v1) => {
                for (key, value) in v1.entries() {
                    context.set(key, value.clone(), |_| false);
                }
                let source = Node::Number(1.into());
                context.set("source", source, |_| true);
            }
            None => Context {
                pachd_address: environment.pachd_address.clone().unwrap_or_default(),
                ..Context::default()
            }
            .write(&mut context),
        }

        self.root.remove("v1");
        let contexts = Node::Map(vec![("default".to_owned(), context)]);
        let v2 = Node::Map(vec![
            ("active_context".to_owned(), Node::Text("default".to_owned())),
            ("contexts".to_owned(), contexts),
            ("metrics".to_owned(), Node::Bool(true)),
        ]);
        self.root.set("v2", v2, |_| false);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn v2(&self) -> &Node {
        self.root.get("v2").unwrap_or(&Node::Null)
    }

    /// The names of all contexts, sorted.
    pub(crate) fn context_names(&self) -> Vec<String> {
        let contexts = self.v2().get("contexts").unwrap_or(&Node::Null);
        let mut names: Vec<_> = contexts.entries().iter().map(|(name, _)| name.clone()).collect();
        names.sort();
        names
    }

    pub(crate) fn context(&self, name: &str) -> Option<Context> {
        let contexts = self.v2().get("contexts")?;
        let (_, node) = contexts.entries().iter().rfind(|(key, _)| key == name)?;
        Context::read(node).ok()
    }

    /// Stores `context` as `name`, and preserves keys that Muster does not know.
    pub(crate) fn set_context(&mut self, name: &str, context: &Context) {
        self.edit_contexts(|contexts| {
            let after = |later: &str| later > name;
            contexts.edit(name, after, |node| context.write(node));
        });
    }

    /// Removes `name`, including unknown keys.
    pub(crate) fn remove_context(&mut self, name: &str) {
        self.edit_contexts(|contexts| contexts.remove(name));
    }

    fn edit_contexts(&mut self, change: impl FnOnce(&mut Node)) {
        let after = |key: &str| is_later_in_root(key, "v2");
        self.root.edit("v2", after, |v2| {
            v2.edit("contexts", |key| is_later_in_v2(key, "contexts"), change);
        });
    }

    fn set_in_v2(&mut self, key: &str, value: Node) {
        let after = |key: &str| is_later_in_root(key, "v2");
        self.root.edit("v2", after, |v2| v2.set(key, value, |later| is_later_in_v2(later, key)));
    }

    pub(crate) fn active_context(&self) -> Option<&str> {
        self.v2().get("active_context")?.text().filter(|name| !name.is_empty())
    }

    pub(crate) fn active_enterprise_context(&self) -> Option<&str> {
        self.v2().get("active_enterprise_context")?.text().filter(|name| !name.is_empty())
    }

    pub(crate) fn set_active_context(&mut self, name: &str) {
        self.set_in_v2("active_context", Node::Text(name.to_owned()));
    }

    pub(crate) fn set_active_enterprise_context(&mut self, name: &str) {
        self.set_in_v2("active_enterprise_context", Node::Text(name.to_owned()));
    }

    /// Whether pachctl may send usage metrics. Muster never sends any.
    pub(crate) fn metrics(&self) -> bool {
        self.v2().get("metrics") == Some(&Node::Bool(true))
    }

    /// Sets [`ConfigFile::metrics`]; for false the key is removed, as in pachctl.
    pub(crate) fn set_metrics(&mut self, value: bool) {
        if value {
            self.set_in_v2("metrics", Node::Bool(true));
        } else {
            self.root.edit("v2", |_| false, |v2| v2.remove("metrics"));
        }
    }

    pub(crate) fn select(
        &self,
        which: ContextKind,
        environment: &Environment,
    ) -> Result<NamedContext, ConfigError> {
        let find = |name: &str| {
            let context = self.context(name)?;
            Some(NamedContext { name: name.to_owned(), context })
        };
        let from_variable = |variable: &'static str, name: &String| {
            find(name).ok_or_else(|| ConfigError::NoSuchOverride { variable, name: name.clone() })
        };

        if which == ContextKind::Enterprise {
            if let Some(name) = &environment.pach_enterprise_context {
                return from_variable("PACH_ENTERPRISE_CONTEXT", name);
            }
            if let Some(name) = self.active_enterprise_context() {
                return find(name).ok_or_else(|| ConfigError::Dangling {
                    kind: "enterprise ",
                    name: name.to_owned(),
                });
            }
        }

        if let Some(name) = &environment.pach_context {
            return from_variable("PACH_CONTEXT", name);
        }
        let name = self.active_context().ok_or(ConfigError::NoActive)?;
        find(name).ok_or_else(|| ConfigError::Dangling { kind: "", name: name.to_owned() })
    }

    pub(crate) fn text(&self) -> String {
        format!("{}\n", self.root)
    }

    /// Writes the file atomically if anything changed, readable by its owner only.
    pub(crate) fn save(&mut self) -> Result<(), ConfigError> {
        let text = self.text();
        if self.stored.as_ref() == Some(&text) {
            return Ok(());
        }

        let (path, folder) = resolve_links(&self.path);
        if self.is_explicit {
            fs::metadata(&folder)
                .map_err(|error| ConfigError::NoFolder { path: path.clone(), error })?;
        } else {
            fs::create_dir_all(&folder)
                .map_err(|error| ConfigError::Unwritable { path: path.clone(), error })?;
        }

        replace_or_overwrite(&folder, &path, &text)
            .map_err(|error| ConfigError::Unwritable { path: path.clone(), error })?;
        self.stored = Some(text);
        Ok(())
    }
}

/// The path of the file, and whether its folder must exist.
fn config_path(environment: &Environment) -> Result<(PathBuf, bool), ConfigError> {
    if let Some(path) = &environment.pach_config {
        return Ok((path.clone(), true));
    }
    if Path::new(PIPELINE_PATH).exists() {
        return Ok((PathBuf::from(PIPELINE_PATH), true));
    }
    let home = environment.home.as_ref().ok_or(ConfigError::NoHome)?;
    Ok((home.join(".pachyderm").join("config.json"), false))
}

/// The path and its folder, with symbolic links resolved, so that a link is not replaced by a file.
fn resolve_links(path: &Path) -> (PathBuf, PathBuf) {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or_else(|| Path::new(".")).to_owned();
    (path, folder)
}

/// Locks the folder, because the file is replaced with each change. If that fails, as on some
/// network file systems, or takes too long, the command continues without a lock, as pachctl does.
fn lock(folder: &Path) -> Option<File> {
    let folder = File::open(folder).ok()?;
    let (locked, waiting) = mpsc::channel();
    std::thread::spawn(move || {
        if folder.lock().is_ok() {
            drop(locked.send(folder));
        }
    });
    waiting.recv_timeout(LOCK_TIMEOUT).ok()
}

/// A file that is mounted into a container can only be overwritten, not replaced. After other errors
/// the old file stays intact. New files are readable by their owner only.
fn replace_or_overwrite(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    match replace_file(folder, path, text) {
        Err(error) if may_be_mounted(&error) && path.exists() => {
            // A mounted file may belong to another user, who then has chosen its permissions.
            drop(File::open(path).and_then(|file| crate::output::make_private(&file)));
            fs::write(path, text)
        }
        result => result,
    }
}

/// Whether the error can come from replacing a mounted file.
fn may_be_mounted(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ResourceBusy
            | io::ErrorKind::CrossesDevices
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
    )
}

pub(crate) fn replace_file(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut file =
        tempfile::Builder::new().prefix("pachyderm-config-").suffix(".json").tempfile_in(folder)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

fn document(text: &str) -> Result<Node, String> {
    serde_json::from_str(text).or_else(|error| {
        if text.starts_with('{') {
            // YAML may start with `{`, too. If it is neither, the JSON error is reported.
            return Node::from_yaml(text, &|path, _| is_text_field(path)).map_err(|_| {
                format!("yaml: line {}: {}", error.line(), parse_error::json(&error))
            });
        }
        Node::from_yaml(text, &|path, _| is_text_field(path))
            .map_err(|error| format!("yaml: {error}"))
    })
}

fn is_text_field(path: &[String]) -> bool {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match path[..] {
        ["user_id" | "userId"] => true,
        ["v2", key] => key.starts_with("active"),
        ["v2", "contexts", _, key] => canonical_key(key)
            .is_some_and(|key| !["source", "port_forwarders", "enterprise_server"].contains(&key)),
        _ => false,
    }
}

/// Parses the file and converts known keys from `camelCase` to `snake_case`.
fn parse(text: &str) -> Result<Node, String> {
    let mut root = document(text)?;
    rename(&mut root, |key| (key == "userId").then_some("user_id"));
    if let Some(mut v2) = root.get("v2").cloned() {
        rename(&mut v2, |key| match key {
            "activeContext" => Some("active_context"),
            "activeEnterpriseContext" => Some("active_enterprise_context"),
            "maxShellCompletions" => Some("max_shell_completions"),
            _ => None,
        });
        if let Some(Node::Map(mut contexts)) = v2.get("contexts").cloned() {
            for (name, context) in &mut contexts {
                rename(context, |key| canonical_key(key).filter(|name| *name != key));
                Context::read(context).map_err(|reason| format!("context {name:?}: {reason}"))?;
            }
            v2.set("contexts", Node::Map(contexts), |_| false);
        }
        root.set("v2", v2, |_| false);
    }
    if !matches!(root, Node::Map(_)) {
        return Err("the file does not contain an object".to_owned());
    }
    Ok(root)
}

fn rename(node: &mut Node, new: impl Fn(&str) -> Option<&'static str>) {
    let Node::Map(entries) = node else { return };
    for (key, _) in entries {
        if let Some(name) = new(key) {
            name.clone_into(key);
        }
    }
}

#[cfg(test)]
mod tests;
