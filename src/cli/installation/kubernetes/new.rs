//! The part of `muster init` that is particular to Kubernetes.

use std::path::Path;

use clap::Args;
use muster_backup::Destination;
use muster_base::secrets::entropy;
use serde_json::{Value, json};

use super::sources::{
    BACKUP_KEY, BOOTSTRAP_TOKEN, CLIENT_SECRET, CONNECTORS, DATA_KEY, ENTERPRISE_SECRET,
    JOIN_TOKEN, LICENSE, PUBLIC_SECRET,
};
use super::values::set;
use super::{Directory, NAMESPACE, VALUES};
use crate::installation::license::License;
use crate::installation::settings::FirstLogin;
use crate::installation::site::PublicUrl;
use crate::installation::{ENVIRONMENT, files, public_certificate};
use crate::output::Failure;

const HEADING: &str = "\
# The values of the Helm chart, whose values.yaml explains them. Apply a change with helm upgrade.
# Those below `setup` apply only once. upgrade.guard needs cluster-wide rights.
";

// Not a doc comment: clap would print it as the description of the command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Kubernetes")]
pub(in crate::installation) struct KubernetesOptions {
    /// Write the values and Secrets for the Helm chart, instead of bundles for hosts.
    #[arg(long, conflicts_with_all = ["replicas", "proxies"])]
    pub(in crate::installation) kubernetes: bool,
    /// Repository of Muster's image, without a tag. Default: the one that the chart names.
    #[arg(long, value_name = "REPOSITORY", requires = "kubernetes", value_parser = repository)]
    image: Option<String>,
    /// Namespace of the installation. Default: enterprise.
    #[arg(long, value_name = "NAME", requires = "kubernetes", value_parser = kubernetes_name)]
    namespace: Option<String>,
    /// A region with a Kubernetes cluster, and its number of replicas, as in `eu=2,us=2,ap=1`.
    #[arg(long = "region", value_name = "NAME=COUNT", value_delimiter = ',', value_parser = region)]
    #[arg(requires_all = ["kubernetes", "peer_domain"])]
    regions: Vec<(String, u8)>,
    /// With regions: the DNS domain below which each pod gets a name.
    #[arg(long, value_name = "DOMAIN", requires = "regions")]
    peer_domain: Option<String>,
}

pub(in crate::installation) struct NewInstallation<'a> {
    pub(in crate::installation) options: &'a KubernetesOptions,
    pub(in crate::installation) url: &'a PublicUrl,
    pub(in crate::installation) backup_to: Option<&'a Destination>,
}

impl NewInstallation<'_> {
    pub(in crate::installation) fn check(&self) -> Result<(), &'static str> {
        if !self.url.api.is_secured() {
            return Err("on Kubernetes, --url must start with https://");
        }
        if let Some(Destination::Folder(_)) = self.backup_to {
            return Err(
                "on Kubernetes, --backup-to must be a bucket: add a volume to the values afterward",
            );
        }

        let regions = &self.options.regions;
        let voters: u32 = regions.iter().map(|(_, count)| u32::from(*count)).sum();
        if !regions.is_empty() && ![1, 3, 5, 7, 9].contains(&voters) {
            return Err("the replicas of the regions must add up to 1, 3, 5, 7 or 9");
        }
        if regions
            .iter()
            .any(|(name, _)| regions.iter().filter(|(other, _)| other == name).count() > 1)
        {
            return Err("each region needs its own name");
        }
        Ok(())
    }

    /// Completes a folder that has the files which hosts have, too.
    pub(in crate::installation) fn write(
        &self,
        folder: &Path,
        license: &License,
        first: &FirstLogin<'_>,
    ) -> Result<(), Failure> {
        for file in
            [DATA_KEY, BACKUP_KEY, BOOTSTRAP_TOKEN, JOIN_TOKEN, ENTERPRISE_SECRET, CLIENT_SECRET]
        {
            files::write(&folder.join(file), hex::encode(entropy::bytes::<32>()) + "\n")?;
        }
        files::write(&folder.join(LICENSE), format!("{}\n", license.code))?;
        if let Some(connector) = &first.connector {
            files::write(&folder.join(CONNECTORS), yaml(&json!([connector]))?)?;
        }
        let namespace = self.options.namespace.as_deref().unwrap_or("enterprise");
        files::write(&folder.join(NAMESPACE), format!("{namespace}\n"))?;
        files::write(
            &folder.join(VALUES),
            format!("{HEADING}{}", yaml(&self.values(folder, license, first))?),
        )?;
        files::write(
            &folder.join("README.txt"),
            include_str!("../templates/README-kubernetes.txt"),
        )?;
        Directory::open(folder)?.pack().map(drop)
    }

    fn values(&self, folder: &Path, license: &License, first: &FirstLogin<'_>) -> Value {
        let mut values = json!({
            "identity": {"host": self.url.origin.trim_start_matches("https://")},
            // With sideBySide, the chart has its own Secret muster-license for a code in the values.
            "license": {"key": {"existingSecret": "muster-licensing"}},
            "sharedPort": {"enabled": true, "service": {"type": "LoadBalancer"}},
            "upgrade": {"guard": true},
        });
        if let Some(image) = &self.options.image {
            set(&mut values, &["image", "repository"], json!(image));
        }
        if self.url.port != 443 {
            set(
                &mut values,
                &["sharedPort", "service", "ports"],
                json!({"https": self.url.port, "http": 0}),
            );
        }
        if license.public_key.is_some() {
            set(&mut values, &["license", "publicKeySecret"], json!("muster-licensing"));
        }
        if !first.admin_groups.is_empty() {
            set(&mut values, &["setup", "adminGroups"], json!(first.admin_groups));
        }
        if first.connector.is_some() {
            set(&mut values, &["setup", "connectors", "existingSecret"], json!("muster-login"));
        }
        if folder.join("tls/public.crt").exists() {
            set(&mut values, &["sharedPort", "tls", "secretName"], json!(PUBLIC_SECRET));
        }

        let destination = self.backup_to.map_or_default(Destination::to_string);
        if !destination.is_empty() {
            set(&mut values, &["backup", "to"], json!(destination));
        }
        if folder.join(ENVIRONMENT).exists() {
            let store = match destination.split(':').next() {
                Some("gs") => "gcs",
                Some("az") => "azure",
                _ => "s3",
            };
            set(&mut values, &["backup", store, "existingSecret"], json!("muster-environment"));
        }

        for (region, count) in &self.options.regions {
            set(&mut values, &["group", "regions", region], json!({"replicas": count}));
        }
        if let Some(domain) = &self.options.peer_domain {
            set(&mut values, &["group", "peerDomain"], json!(domain));
            // Pods join at the public address.
            if folder.join("tls").join(public_certificate::CA_FILE).exists() {
                set(&mut values, &["settings", "join-ca"], json!("/etc/muster/shared-tls/ca.crt"));
            }
        }
        values
    }

    /// The lines that lead to a running group.
    pub(in crate::installation) fn steps(&self, folder: &Path) -> Result<Vec<String>, Failure> {
        let directory = Directory::open(folder)?;
        let install = format!(
            "  helm install muster deploy/helm/muster --namespace {} -f {}",
            directory.namespace,
            directory.word(VALUES)
        );
        let mut lines = vec![
            "\nInstall the Secrets and the chart:".to_owned(),
            format!("  muster install-secrets {}", directory.word("")),
        ];
        if self.options.regions.is_empty() {
            lines.push(format!("{install} --wait"));
        }
        for (region, _) in &self.options.regions {
            lines.push(format!("{install} --kube-context {region} --set region={region}"));
        }
        lines.push(format!(
            "Then point {} at the load balancer of the Service pachyderm-proxy.",
            self.url.host
        ));
        if let Some(domain) = &self.options.peer_domain {
            lines.push(format!("Point each POD.{domain} at that of the pod's Service."));
        }
        if self.backup_to.is_none() {
            lines.push(format!("There are no backups until you set backup.to in {VALUES}."));
        }
        Ok(lines)
    }
}

fn yaml(document: &Value) -> Result<String, Failure> {
    serde_saphyr::to_string(document)
        .map_err(|error| Failure::new("cannot write YAML").caused_by(&error))
}

fn kubernetes_name(text: &str) -> Result<String, &'static str> {
    let is_allowed =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    let is_valid = (1..=63).contains(&text.len())
        && text.chars().all(is_allowed)
        && text.trim_matches('-') == text;
    is_valid
        .then(|| text.to_owned())
        .ok_or("a name has only lowercase letters, digits and inner hyphens")
}

fn region(text: &str) -> Result<(String, u8), &'static str> {
    let invalid = "must be NAME=COUNT, with 1 to 7 replicas";
    let (name, count) = text.split_once('=').ok_or(invalid)?;
    let count = count.parse().ok().filter(|count| (1..=7).contains(count)).ok_or(invalid)?;
    Ok((kubernetes_name(name)?, count))
}

fn repository(text: &str) -> Result<String, &'static str> {
    let name = text.rsplit('/').next().unwrap_or_default();
    if name.is_empty() || name.contains([':', '@']) || text.contains("://") {
        return Err("must be like images.example/muster, without a tag");
    }
    Ok(text.to_owned())
}
