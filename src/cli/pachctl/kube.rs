//! Reads the contexts of `kubectl`'s config files for `config import-kube`.

use std::io;
use std::path::{Path, PathBuf};

use muster_text::{TextError, parse_error};
use serde::Deserialize;

use crate::environment::Environment;
use crate::output::Failure;

/// A Kubernetes context; unset fields are empty.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub(super) struct KubeContext {
    pub(super) cluster: String,
    pub(super) user: String,
    pub(super) namespace: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct KubeConfig {
    current_context: Option<String>,
    contexts: Option<Vec<Entry>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    name: String,
    context: KubeContext,
}

/// Returns the context `name`, or the current one. Of the files in `KUBECONFIG` the first one with
/// a value takes precedence; without the variable `~/.kube/config` is read.
pub(super) fn context(
    environment: &Environment,
    name: Option<&str>,
) -> Result<KubeContext, Failure> {
    let files = files(environment);
    let configs: Vec<KubeConfig> = files.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
    let current = configs
        .iter()
        .filter_map(|config| config.current_context.as_deref())
        .find(|name| !name.is_empty());
    let name = name.or(current).unwrap_or_default();
    configs
        .iter()
        .flat_map(|config| config.contexts.iter().flatten())
        .find(|entry| entry.name == name)
        .map(|entry| entry.context.clone())
        .ok_or_else(|| {
            let failure = Failure::pachctl(format!("kubernetes context does not exist: {name}"));
            failure.hint("use --kubernetes with a name from kubectl config get-contexts")
        })
}

fn files(environment: &Environment) -> Vec<PathBuf> {
    match &environment.kubeconfig {
        Some(list) => {
            std::env::split_paths(list).filter(|path| !path.as_os_str().is_empty()).collect()
        }
        None => environment.home.iter().map(|home| home.join(".kube").join("config")).collect(),
    }
}

/// A missing file counts as empty.
fn read(path: &Path) -> Result<KubeConfig, Failure> {
    let failed = |reason: String| {
        let path = path.display();
        Failure::pachctl(format!("could not read the kubernetes config at {path}: {reason}"))
    };
    let text = match muster_text::read(path) {
        Ok(text) => text,
        Err(TextError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(KubeConfig::default());
        }
        Err(error) => return Err(failed(error.to_string())),
    };
    if text.trim().is_empty() {
        return Ok(KubeConfig::default());
    }
    serde_saphyr::from_str(&text).map_err(|error| failed(parse_error::yaml(&error)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FIRST: &str = "
apiVersion: v1
kind: Config
preferences: {}
current-context: \"\"
contexts:
- name: dev
  context: {cluster: dev-cluster, user: dev-user}
";
    const SECOND: &str = "
current-context: prod
clusters:
- cluster: {certificate-authority-data: AAAA, server: https://1.2.3.4}
  name: prod-cluster
contexts:
- context:
    cluster: prod-cluster
    namespace: pachyderm
    user: admin
  name: prod
- context: {cluster: another, user: u}
  name: dev
users: null
";

    fn environment(texts: &[&str]) -> (tempfile::TempDir, Environment) {
        let folder = tempfile::tempdir().unwrap();
        let paths: Vec<PathBuf> = texts
            .iter()
            .enumerate()
            .map(|(number, text)| {
                let path = folder.path().join(number.to_string());
                fs::write(&path, text).unwrap();
                path
            })
            .collect();
        let kubeconfig = Some(std::env::join_paths(paths).unwrap());
        (folder, Environment { kubeconfig, ..Environment::default() })
    }

    #[test]
    fn parse_errors_do_not_contain_tokens() {
        let broken = "users:\n- name: a\n  user: {token: hush\ncontexts: []\n";
        let (_folder, environment) = environment(&[broken]);
        let error = context(&environment, None).unwrap_err();
        assert!(error.text().contains("at line ") && !error.text().contains("hush"), "{error:?}");
    }

    #[test]
    fn the_first_file_takes_precedence() {
        let (_folder, environment) = environment(&[FIRST, SECOND]);
        let prod = context(&environment, None).unwrap();
        assert_eq!(prod.cluster, "prod-cluster");
        assert_eq!((prod.user.as_str(), prod.namespace.as_str()), ("admin", "pachyderm"));
        assert_eq!(context(&environment, Some("dev")).unwrap().cluster, "dev-cluster");
        assert_eq!(
            context(&environment, Some("zz")).unwrap_err(),
            Failure::pachctl("kubernetes context does not exist: zz")
                .hint("use --kubernetes with a name from kubectl config get-contexts")
        );
    }

    #[test]
    fn missing_and_invalid_files_are_errors() {
        let nothing = Environment::default();
        assert!(context(&nothing, None).is_err());
        let (_folder, broken) = environment(&["contexts: [", SECOND]);
        assert!(format!("{:?}", context(&broken, None).unwrap_err()).contains("kubernetes config"));
    }
}
