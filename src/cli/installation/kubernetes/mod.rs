//! Installations on Kubernetes. The directory is the original of all Secrets, and has the chart's values.

mod history;
mod install;
mod kubectl;
mod new;
mod plan;
mod sources;
mod values;

use std::path::{Path, PathBuf};

use muster_views::shell::quote;
use serde_json::json;

use self::history::History;
pub(crate) use self::install::InstallSecrets;
pub(super) use self::new::{KubernetesOptions, NewInstallation};
use self::sources::{Secrets, Source};
use self::values::{Release, Values};
use super::license::License;
use super::{BUNDLES, environment, files, git, public_certificate};
use crate::output::{self, Failure};
use crate::tls::complete_for_pods;

pub(super) const VALUES: &str = "values.yaml";
const NAMESPACE: &str = "namespace";

pub(super) struct Directory {
    path: PathBuf,
    values: Values,
    namespace: String,
}

impl Directory {
    pub(super) fn open(path: &Path) -> Result<Directory, Failure> {
        let read = |name| {
            files::read(&path.join(name)).map_err(|failure| {
                failure.hint("name the directory that muster init --kubernetes has created")
            })
        };
        Ok(Directory {
            path: path.to_owned(),
            values: Values::parse(&read(VALUES)?)?,
            namespace: read(NAMESPACE)?.trim().to_owned(),
        })
    }

    pub(super) fn pack_and_explain(&self) -> Result<(), Failure> {
        self.pack()?;
        output::data(&format!(
            "The Secrets are in {}. Install them with:\n  muster install-secrets {}\n",
            self.path.join(BUNDLES).display(),
            self.word("")
        ))
    }

    /// Checks the files, issues missing certificates, and writes the manifests.
    fn pack(&self) -> Result<History, Failure> {
        git::protect_secrets(&self.path)?;
        self.check()?;

        let mut history = History::read(&self.path)?;
        for release in self.values.releases() {
            let sources = self.sources(&release, &self.namespace)?;
            let mut secrets = Secrets::new();
            for source in &sources {
                let Some(entries) = source.read(&self.path)? else { continue };
                history.note(&source.file, &entries);
                secrets.entry(source.secret.clone()).or_default().extend(entries);
            }
            self.write_manifest(&release, &secrets)?;
        }
        history.write(&self.path)?;
        Ok(history)
    }

    /// The pods would refuse these mistakes, and some of them only at their next start.
    fn check(&self) -> Result<(), Failure> {
        let optional = |name: &str| files::read(&self.path.join(name)).ok();
        let variables = optional(super::ENVIRONMENT).unwrap_or_default();
        environment::check(&variables)?;
        let mut all = self
            .values
            .releases()
            .into_iter()
            .flat_map(|release| sources::of(&self.values, &release));
        if !environment::variables(&variables)?.is_empty()
            && !all.any(|source| source.file == super::ENVIRONMENT)
        {
            return Err(Failure::new(
                "the variables in the file environment would reach no Secret",
            )
            .hint(format!(
                "name one in {VALUES}, as backup.s3.existingSecret or its like for gcs or azure"
            )));
        }
        if let Some(code) = optional(sources::LICENSE) {
            License::verify_signature(&code, optional(sources::AUTHORITY).as_deref())?;
        }
        if let Some(host) = self.values.host() {
            let tls = self.path.join("tls");
            let installed = optional("tls/public.crt").unwrap_or_default();
            public_certificate::verify(&tls, &host, &installed)?;
        }

        for (value, file) in sources::PREVIOUS_KEYS {
            if self.values.is_on(value) && !self.path.join(file).is_file() {
                return Err(Failure::new(format!("{VALUES} has {value}, but {file} is missing"))
                    .cause("the pods would not start")
                    .hint("first remove that value, and upgrade the release"));
            }
        }
        Ok(())
    }

    /// The files of a release's Secrets. Its certificate gets the names that it lacks.
    fn sources(&self, release: &Release, namespace: &str) -> Result<Vec<Source>, Failure> {
        let sources = sources::of(&self.values, release);
        if sources.iter().any(Source::is_certificate_of_pods) {
            let mut hosts: Vec<String> = self.values.host().into_iter().collect();
            for service in ["pach-enterprise", &release.name] {
                hosts.push(service.to_owned());
                hosts.extend(
                    ["", ".svc", ".svc.cluster.local"]
                        .map(|end| format!("{service}.{namespace}{end}")),
                );
            }
            complete_for_pods(&self.path.join("tls"), &release.name, &hosts)?;
        }
        Ok(sources)
    }

    fn write_manifest(&self, release: &Release, secrets: &Secrets) -> Result<(), Failure> {
        let items: Vec<_> = secrets
            .iter()
            .map(|(name, it)| kubectl::new_secret(name, &self.namespace, it))
            .collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        let file = self.path.join(format!("{BUNDLES}/{}.yaml", release.name));
        let text = serde_saphyr::to_string(&list);
        files::write(&file, text.map_err(|error| files::failure("write", &file, &error))?)
    }

    /// A path in this directory as a word of a command.
    fn word(&self, path: &str) -> String {
        quote(self.path.join(path).to_string_lossy().trim_end_matches('/'))
    }
}
