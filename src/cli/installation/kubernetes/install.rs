//! `muster install-secrets`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::history::{self, History};
use super::kubectl::{self, Kubectl};
use super::plan::{Comparison, Objection};
use super::sources::{
    BACKUP_KEY, CLIENT_SECRET, DATA_KEY, ENTERPRISE_SECRET, Entries, JOIN_TOKEN, Kind,
    PREVIOUS_KEYS, ROOT_TOKEN, Secrets,
};
use super::values::{Release, set};
use super::{Directory, VALUES};
use crate::installation::{ENVIRONMENT, files};
use crate::output::{self, Exit, Failure};

/// A replica reads these only at its start.
const READ_AT_START: [&str; 4] = [DATA_KEY, BACKUP_KEY, JOIN_TOKEN, ENVIRONMENT];

/// The annotation from which the chart's first installation decides `nodeSpread: auto`. The chart cannot
/// count the nodes itself, because Helm fails if it may not list them.
const NODE_COUNT: &str = "muster/schedulable-nodes";

/// The Secrets of Pachyderm's chart that have the originals of these files.
const OF_PACHYDERM: [(&str, &str); 3] = [
    (ROOT_TOKEN, "pachyderm-auth"),
    (CLIENT_SECRET, "pachyderm-auth"),
    (ENTERPRISE_SECRET, "pachyderm-enterprise"),
];

/// Create or update the Secrets of an installation on Kubernetes. Run it after you have changed a file.
///
/// It needs kubectl. It changes nothing if the group has a newer key, token or license than the directory.
#[derive(Debug, Args)]
pub(crate) struct InstallSecrets {
    /// Directory that `muster init --kubernetes` created.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Only for this entry of `group.regions`. Default: all.
    #[arg(long)]
    region: Option<String>,
    /// Context of kubectl. Default: the name of the region, or else the current context.
    #[arg(long, value_name = "NAME")]
    kube_context: Option<String>,
    /// Default: the one in the directory's file `namespace`.
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Put the keys into another Kubernetes cluster or namespace than before, as for a restore or a drill.
    #[arg(long)]
    reuse: bool,
    /// First copy into the directory what the Secrets have in a newer version. Beside Pachyderm's enterprise
    /// server, copy its root token and secrets.
    #[arg(long)]
    adopt: bool,
    /// Replace newer keys, tokens and licenses, too.
    #[arg(long, conflicts_with = "adopt")]
    force: bool,
}

/// A release in its Kubernetes cluster.
struct Target {
    release: Release,
    kubectl: Kubectl,
    /// The Secrets that exist, by name.
    objects: BTreeMap<String, Value>,
    files: Vec<Comparison>,
}

impl InstallSecrets {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let directory = Directory::open(&self.folder)?;
        let mut history = directory.pack()?;

        let mut targets = Vec::new();
        for release in self.releases(&directory)? {
            let kubectl = Kubectl {
                context: self.kube_context.clone().or(release.region.clone()),
                namespace: self.namespace.clone().unwrap_or(directory.namespace.clone()),
            };
            let target = Target::read(&directory, release, kubectl, &mut history)?;
            self.require_known_place(&target, &history)?;
            targets.push(target);
        }

        if self.adopt {
            for target in &mut targets {
                target.read_files(&directory, &mut history)?;
                target.adopt(&directory, &mut history)?;
            }
            for target in &mut targets {
                target.read_files(&directory, &mut history)?;
            }
        }
        // No region is changed unless all can be.
        for target in &targets {
            self.require_no_objection(target, &history)?;
        }

        for target in &targets {
            for file in &target.files {
                if let Some(own) = &file.own {
                    history.make_newest(&file.source.file, own);
                }
            }
            let places = history.places.entry(target.release.name.clone()).or_default();
            places.insert(target.kubectl.place());
            history.write(&directory.path)?;
            target.store()?;
            output::data(&output::lines(target.next_steps(&directory)))?;
        }
        directory.pack().map(drop)
    }

    fn releases(&self, directory: &Directory) -> Result<Vec<Release>, Failure> {
        let mut releases = directory.values.releases();
        releases.retain(|release| self.region.is_none() || release.region == self.region);
        if releases.is_empty() {
            let what = format!("group.regions in {VALUES} does not have this region");
            return Err(Failure::new(what).exit(Exit::Usage));
        }
        if releases.len() > 1 && self.kube_context.is_some() {
            return Err(Failure::new("with several regions, --kube-context needs --region")
                .exit(Exit::Usage));
        }
        Ok(releases)
    }

    /// A wrong context would give the keys to another cluster, and leave the group as it is.
    fn require_known_place(&self, target: &Target, history: &History) -> Result<(), Failure> {
        let Some(places) = history.places.get(&target.release.name) else { return Ok(()) };
        let place = target.kubectl.place();
        if self.reuse || !target.is_new() || places.contains(&place) {
            return Ok(());
        }
        let known: Vec<&str> = places.iter().map(String::as_str).collect();
        Err(Failure::new(format!("{place} has never had this installation"))
            .cause(format!("it is in {}", known.join(", and in ")))
            .hint("choose the cluster with --kube-context; for a restore or a drill there, add --reuse"))
    }

    fn require_no_objection(&self, target: &Target, history: &History) -> Result<(), Failure> {
        let mut objections = target.objections(history);
        objections.retain(|(_, it)| !self.force || *it == Objection::OtherInstallation);
        let Some((_, first)) = objections.first() else { return Ok(()) };

        let failure = Failure::new(format!("no Secret was changed in {}", target.kubectl.place()));
        if *first == Objection::OtherInstallation {
            return Err(failure
                .cause(first.to_string())
                .hint("check the directory, the context and the namespace"));
        }
        let causes = objections.iter().map(|(file, it)| format!("{}: {it}", file.source.file));
        Err(causes.fold(failure, Failure::cause).hint(
            "use the current copy of the directory, or copy the Secrets' versions into this one with \
             --adopt; --force replaces them",
        ))
    }
}

impl Target {
    fn read(
        directory: &Directory,
        release: Release,
        kubectl: Kubectl,
        history: &mut History,
    ) -> Result<Target, Failure> {
        let sources = directory.sources(&release, &kubectl.namespace)?;
        let mut objects = BTreeMap::new();
        for name in sources.iter().map(|it| &it.secret).collect::<BTreeSet<_>>() {
            objects.extend(kubectl.get("secret", name)?.map(|object| (name.clone(), object)));
        }

        let secrets: Secrets =
            objects.iter().map(|(name, it)| (name.clone(), kubectl::entries(it))).collect();
        let files = sources
            .into_iter()
            .map(|source| Comparison { own: None, running: source.find_in(&secrets), source })
            .collect();
        let mut target = Target { release, kubectl, objects, files };
        target.read_files(directory, history)?;
        Ok(target)
    }

    fn read_files(&mut self, directory: &Directory, history: &mut History) -> Result<(), Failure> {
        for file in &mut self.files {
            file.own = file.source.read(&directory.path)?;
            if let Some(own) = &file.own {
                history.note(&file.source.file, own);
            }
        }
        Ok(())
    }

    fn is_new(&self) -> bool {
        self.files.iter().any(|file| file.source.file == DATA_KEY && file.running.is_none())
    }

    fn objections(&self, history: &History) -> Vec<(&Comparison, Objection)> {
        self.files
            .iter()
            .filter_map(|file| Some((file, file.objection(&self.files, history)?)))
            .collect()
    }

    fn adopt(&self, directory: &Directory, history: &mut History) -> Result<(), Failure> {
        let objections = self.objections(history);
        // A copy of such a Secret would spoil the directory.
        let is_foreign = |(file, objection): &(&Comparison, Objection)| {
            *objection == Objection::OtherInstallation || file.source.kind == Kind::Authority
        };
        if objections.iter().any(is_foreign) {
            return Ok(());
        }

        for file in &self.files {
            let is_lacking = file.own.is_none() && file.source.kind == Kind::Optional;
            let newer = if is_lacking || file.objection(&self.files, history).is_some() {
                file.running.clone()
            } else {
                self.of_pachyderm(file)?
            };
            let Some(newer) = newer.filter(|newer| Some(newer) != file.own.as_ref()) else {
                continue;
            };

            let name = &file.source.file;
            let mut line = format!("copied {name} from Kubernetes");
            if let Some(own) = &file.own {
                let kept =
                    format!("keys/replaced/{}.{}", name.replace('/', "-"), history::digest(own));
                let path = directory.path.join(name);
                let content =
                    fs::read(&path).map_err(|error| files::failure("read", &path, &error))?;
                files::write(&directory.path.join(&kept), content)?;
                line = format!("{line}; the earlier file is {kept}");
            }
            file.source.write(&directory.path, &newer)?;
            history.make_newest(name, &newer);
            history.write(&directory.path)?;
            output::data(&format!("{line}\n"))?;
        }
        Ok(())
    }

    /// What a new installation takes over from Pachyderm's enterprise server.
    fn of_pachyderm(&self, file: &Comparison) -> Result<Option<Entries>, Failure> {
        let original = OF_PACHYDERM.iter().find(|(name, _)| *name == file.source.file);
        if !self.is_new() {
            return Ok(None);
        }
        let Some((_, secret)) = original else { return Ok(None) };
        let entries = self.kubectl.get("secret", secret)?.as_ref().map_or_default(kubectl::entries);
        Ok(file.source.find_in(&Secrets::from([(file.source.secret.clone(), entries)])))
    }

    fn store(&self) -> Result<(), Failure> {
        if self.objects.is_empty() {
            self.kubectl.create_namespace_if_missing()?;
        }
        for name in self.files.iter().map(|it| &it.source.secret).collect::<BTreeSet<_>>() {
            let changes =
                self.files.iter().filter(|it| it.source.secret == *name && it.is_change());
            let changes: Vec<&Comparison> = changes.collect();
            let (mut object, mut outcome) = match self.objects.get(name) {
                Some(object) => (changed(object, &changes), "is current".to_owned()),
                None if changes.is_empty() => continue,
                None => {
                    let entries =
                        changes.iter().filter_map(|it| it.own.clone()).flatten().collect();
                    (
                        kubectl::new_secret(name, &self.kubectl.namespace, &entries),
                        "is created".to_owned(),
                    )
                }
            };
            if self.objects.contains_key(name) && !changes.is_empty() {
                let files: Vec<&str> = changes.iter().map(|it| it.source.file.as_str()).collect();
                outcome = format!("is updated from {}", files.join(", "));
            }

            let has_data_key = changes.iter().any(|it| it.source.file == DATA_KEY);
            if (has_data_key && self.is_new()) || node_count(&object).is_some() {
                let count = self.kubectl.schedulable_nodes().to_string();
                set(&mut object, &["metadata", "annotations", NODE_COUNT], json!(count));
            }
            let stored_count = self.objects.get(name).and_then(node_count);
            if !changes.is_empty() || node_count(&object) != stored_count {
                self.kubectl.store(&object)?;
            }
            let region = self.release.region.as_ref().map_or_default(|it| format!("{it}: "));
            output::data(&format!("{region}secret/{name} {outcome}\n"))?;
        }
        Ok(())
    }

    /// What makes running pods use the changes.
    fn next_steps(&self, directory: &Directory) -> Vec<String> {
        let has_file =
            |name: &str| self.files.iter().any(|it| it.source.file == name && it.own.is_some());
        let unread = PREVIOUS_KEYS
            .iter()
            .filter(|(value, file)| has_file(file) && !directory.values.is_on(value));
        let mut steps: Vec<String> = unread
            .map(|(value, file)| {
                format!("the pods read {file} only after you set {value} to true in {VALUES}, and upgrade the release")
            })
            .collect();

        let needs_restart = |it: &Comparison| {
            it.is_change()
                && (it.source.kind == Kind::Previous
                    || READ_AT_START.contains(&it.source.file.as_str()))
        };
        if steps.is_empty() && !self.is_new() && self.files.iter().any(needs_restart) {
            steps.push(format!(
                "unless you upgrade the release now, restart its pods:\n  kubectl rollout restart statefulset/{} {}",
                self.release.name,
                self.kubectl.flags("--context")
            ));
        }

        let has_new_root_token = |it: &Comparison| it.is_change() && it.source.file == ROOT_TOKEN;
        if !self.is_new() && self.files.iter().any(has_new_root_token) {
            steps.push(
                "the pods accept the new root token within two minutes; until then, the check of helm \
                 upgrade cannot sign in"
                    .to_owned(),
            );
        }
        steps
    }
}

fn node_count(secret: &Value) -> Option<&Value> {
    secret.pointer("/metadata/annotations")?.get(NODE_COUNT)
}

/// The other keys, and the labels and annotations, stay as they are.
fn changed(secret: &Value, changes: &[&Comparison]) -> Value {
    let mut data = secret["data"].as_object().cloned().unwrap_or_default();
    for change in changes {
        for key in change.running.iter().flat_map(Entries::keys) {
            data.remove(key);
        }
        data.extend(
            change
                .own
                .iter()
                .flatten()
                .map(|(key, text)| (key.clone(), json!(kubectl::encode(text)))),
        );
    }
    let mut secret = secret.clone();
    set(&mut secret, &["data"], Value::Object(data));
    secret
}
