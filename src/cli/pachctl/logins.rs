//! Remembers which contexts `muster login` has made, so that choosing one switches every command.
//!
//! Other clients share the config file, so this is a file beside it. Without that file, the contexts
//! behave as in pachctl.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::client::config::{ConfigFile, NamedContext, replace_file};
use crate::output;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Logins {
    /// The address of each context. A name may be used again for a cluster.
    contexts: BTreeMap<String, String>,
    /// The enterprise context, unless the user has set that explicitly.
    implied_enterprise_context: Option<String>,
}

fn path_beside(file: &ConfigFile) -> PathBuf {
    let mut path = file.path().as_os_str().to_owned();
    path.push(".muster");
    path.into()
}

impl Logins {
    pub(crate) fn load(file: &ConfigFile) -> Logins {
        let text = muster_text::read(&path_beside(file)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// A failure is only a warning, as the config file has been changed already.
    pub(crate) fn save(&self, file: &ConfigFile) {
        let path = path_beside(file);
        let Some(folder) = path.parent() else { return };
        let Ok(text) = serde_json::to_string_pretty(self) else { return };
        if let Err(error) = replace_file(folder, &path, &text) {
            output::write_stderr_line(&format!(
                "warning: cannot write {}: {error}",
                path.display()
            ));
        }
    }

    pub(crate) fn add(&mut self, named: &NamedContext) {
        self.contexts.insert(named.name.clone(), named.context.pachd_address.clone());
    }

    /// Whether choosing this context as the active one also makes it the enterprise context.
    pub(crate) fn switches_to(&self, name: &str, file: &ConfigFile) -> bool {
        let address = file.context(name).map(|context| context.pachd_address);
        let is_login = address.is_some() && self.contexts.get(name) == address.as_ref();
        is_login && file.active_enterprise_context() == self.implied_enterprise_context.as_deref()
    }

    pub(crate) fn imply_enterprise_context(&mut self, name: &str, file: &mut ConfigFile) {
        file.set_active_enterprise_context(name);
        self.implied_enterprise_context = Some(name.to_owned());
    }

    /// From now on, the enterprise context stays as it is, until the next login.
    pub(crate) fn note_explicit_choice(file: &ConfigFile) {
        let mut logins = Logins::load(file);
        if logins.implied_enterprise_context.take().is_some() {
            logins.save(file);
        }
    }
}
