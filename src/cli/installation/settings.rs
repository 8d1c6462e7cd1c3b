//! The settings that `muster init` writes. Their paths match the systemd unit.

use std::fmt::Write as _;
use std::path::Path;

use muster_base::secrets::entropy;
use serde_json::json;
use toml::{Table, Value};

use super::license::License;
use super::site::{Host, Site};
use crate::output::Failure;
use crate::pachctl::auth::login::DEVICE_CLIENT;
use crate::pachctl::auth::login_setup::DEFAULT_SCOPES;

pub(super) const CONFIG_FOLDER: &str = "/etc/muster";
pub(super) const DATA_FOLDER: &str = "/var/lib/muster";
/// Only for a single server, because replicas need a destination that they share.
pub(super) const BACKUP_FOLDER: &str = "/var/backups/muster";

/// The random keys that all hosts share.
pub(super) const KEY_FILES: [&str; 4] =
    ["data-key", "backup-key", "bootstrap-token", "auto-join-token"];

pub(super) const API_PORT: u16 = 31650;
pub(super) const OPS_PORT: u16 = 31656;
const PEER_PORT: u16 = 31659;
/// These three, and the ports of the login pages.
pub(super) const OWN_PORTS: [u16; 5] = [API_PORT, OPS_PORT, 31657, 31658, PEER_PORT];

const CLIENT_ID: &str = "muster";

#[derive(Default)]
struct Writer(String);

impl Writer {
    fn paragraph(&mut self, comment: &str) {
        let separator = if self.0.is_empty() { "" } else { "\n" };
        let _ = writeln!(self.0, "{separator}# {comment}");
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        let _ = writeln!(self.0, "{name} = {}", value.into());
    }

    fn file(&mut self, name: &str, file: &str) {
        self.set(name, format!("{CONFIG_FOLDER}/{file}"));
    }
}

pub(super) struct SharedSettings<'a> {
    pub(super) site: &'a Site,
    pub(super) backup_to: &'a str,
    pub(super) license: &'a License,
    pub(super) has_public_certificate: bool,
}

impl SharedSettings<'_> {
    pub(super) fn text(&self) -> String {
        let site = self.site;
        let mut out = Writer::default();
        out.paragraph("The settings of all hosts. Each key is a flag of `muster serve`.");
        out.set("data", DATA_FOLDER);
        out.file("data-key-file", "data-key");
        out.file("setup-file", "setup.toml");
        if self.license.public_key.is_some() {
            out.file("license-public-key", "authority.pub");
        }

        out.paragraph("The one address of users and clusters.");
        out.set("console-url", site.url.origin.as_str());
        out.set("own-address", site.url.api.to_string());
        if !site.proxies.is_empty() {
            out.set("trusted-proxy", site.proxies.clone());
        }
        if site.url.api.is_secured() {
            let serves_public = self.has_public_certificate && site.proxies.is_empty();
            let shared = if serves_public { "public" } else { "api" };
            out.file("shared-tls-cert", &format!("{shared}.crt"));
            out.file("shared-tls-key", &format!("{shared}.key"));
            out.file("tls-cert", "api.crt");
            out.file("tls-key", "api.key");
        }

        out.paragraph(
            "These replicas create the group together. One with an empty disk joins it again.",
        );
        let members =
            site.hosts.iter().map(|host| format!("{}={}", host.name, host.with_port(PEER_PORT)));
        out.set("initial-cluster", members.collect::<Vec<_>>());
        out.file("bootstrap-token-file", "bootstrap-token");
        out.file("auto-join-token-file", "auto-join-token");
        out.file("join-ca", "api-ca.crt");
        out.file("peer-ca", "peer-ca.crt");
        out.file("peer-cert", "peer.crt");
        out.file("peer-key", "peer.key");

        out.paragraph("A voter that the quorum needs keeps serving for this long after SIGTERM.");
        out.set("shutdown-wait", "2m");

        out.paragraph("The leader writes encrypted backups.");
        out.set("backup-to", self.backup_to);
        out.set("backup-schedule", "@hourly");
        out.set("backup-keep", 48);
        out.set("backup-keep-daily", 14);
        out.set("backup-keep-weekly", 8);
        out.file("backup-key-file", "backup-key");
        out.0
    }
}

pub(super) fn of_host(site: &Site, host: &Host) -> String {
    let mut out = Writer::default();
    out.paragraph("The settings of this host. Add its zone, if the hosts have different ones.");
    out.set("name", host.name.as_str());
    out.set("shared-listen", host.listen_address(site.shared_port()));
    out.set("grpc-listen", host.listen_address(API_PORT));
    out.set("ops-listen", host.listen_address(OPS_PORT));
    out.set("peer-listen", host.listen_address(PEER_PORT));
    out.set("peer-address", host.with_port(PEER_PORT));
    out.0
}

/// All settings of a host. `auto-join` follows from the other hosts, which a single server gets later.
pub(super) fn complete(
    site: &Site,
    host: &Host,
    own: &str,
    shared: &str,
) -> Result<String, Failure> {
    let mut out = Writer(format!("{own}\n{shared}"));
    let given = parse(&out.0)?;

    if let Some(peer) = site.hosts.iter().find(|other| *other != host)
        && !given.contains_key("auto-join")
        && !given.contains_key("join")
    {
        let scheme = if site.url.api.is_secured() { "grpcs" } else { "grpc" };
        out.paragraph("If that peer does not serve, the replica joins through any other one.");
        out.set("auto-join", format!("{scheme}://{}", peer.with_port(API_PORT)));
    }
    Ok(out.0)
}

/// Who can sign in to a new group, and who administers it.
pub(super) struct FirstLogin<'a> {
    /// As an item of `IDP_CONNECTORS`.
    pub(super) connector: Option<serde_json::Value>,
    pub(super) admin_groups: &'a [String],
}

/// The content of `setup-file`.
pub(super) fn setup(
    site: &Site,
    license: &License,
    root_token: &str,
    first: &FirstLogin<'_>,
) -> String {
    let issuer = format!("{}/dex", site.url.origin);
    let redirect = format!("{}/authorization-code/callback", site.url.origin);
    let client = json!({
        "id": CLIENT_ID,
        "name": "Muster",
        "redirect_uris": [redirect],
        "trusted_peers": [DEVICE_CLIENT],
    });
    let device_client = json!({
        "id": DEVICE_CLIENT,
        "name": "Muster command line",
        "public": true,
        "device_flow": true,
    });
    let login = json!({
        "issuer": issuer,
        "client_id": CLIENT_ID,
        "redirect_uri": redirect,
        "scopes": DEFAULT_SCOPES,
        "localhost_issuer": true,
    });

    let mut out = Writer::default();
    out.paragraph(
        "Only a new group reads this file. Afterwards, commands change the license and the login.",
    );
    out.set("LICENSE_KEY", license.code.as_str());
    out.set("ENTERPRISE_SECRET", entropy::url_secret());
    out.set("ACTIVATE_AUTH", "true");
    out.set("AUTH_ROOT_TOKEN", root_token);
    out.set("AUTH_CONFIG", login.to_string());
    out.set("AUTH_CLIENT_SECRET", entropy::client_secret());
    out.set("IDP_CONFIG", json!({"issuer": issuer}).to_string());
    out.set("IDP_CLIENTS", json!([client, device_client]).to_string());
    if let Some(connector) = &first.connector {
        out.set("IDP_CONNECTORS", json!([connector]).to_string());
    }
    if !first.admin_groups.is_empty() {
        let binding = |group: &String| (format!("group:{group}"), json!(["clusterAdmin"]));
        let bindings: serde_json::Map<_, _> = first.admin_groups.iter().map(binding).collect();
        out.set("AUTH_CLUSTER_RBAC", json!(bindings).to_string());
    }
    out.0
}

/// Replaces a folder at the start of all paths in the text of settings.
pub(super) fn with_folder(settings: &str, old: &Path, new: &Path) -> String {
    // A JSON string is also a TOML string.
    let opened = |folder: &Path| {
        let mut quoted = json!(folder.to_string_lossy()).to_string();
        quoted.pop();
        quoted
    };
    let old = opened(old);
    let new = opened(new);
    settings
        .replace(&format!("{old}/"), &format!("{new}/"))
        .replace(&format!("{old}\""), &format!("{new}\""))
}

pub(super) fn parse(settings: &str) -> Result<Table, Failure> {
    settings.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| settings.get(..span.end)).unwrap_or_default();
        let line = before.lines().last().unwrap_or_default();
        let name = line.split(['=', ' ']).next().unwrap_or_default();
        Failure::new(format!("the settings are invalid at {name:?}")).cause(error.message())
    })
}

/// `None` for a bucket.
pub(super) fn backup_folder(settings: &Table) -> Option<&Path> {
    Some(Path::new(text(settings, "backup-to"))).filter(|folder| folder.is_absolute())
}

/// The folder, and not the file, because the replica rotates it.
pub(super) fn audit_folder(settings: &Table) -> Option<&Path> {
    Path::new(text(settings, "audit-file")).parent().filter(|folder| folder.is_absolute())
}

/// Empty if it is not set.
pub(super) fn text<'a>(settings: &'a Table, name: &str) -> &'a str {
    settings.get(name).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn list(settings: &Table, name: &str) -> Vec<String> {
    match settings.get(name).and_then(Value::as_array) {
        Some(items) => items.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        None => text(settings, name).split_terminator(',').map(str::to_owned).collect(),
    }
}
