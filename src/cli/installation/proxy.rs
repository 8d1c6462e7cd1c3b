//! The files for a proxy in front of the replicas.

use super::bundle::Bundle;
use super::site::{Host, Site};
use super::{Installation, PUBLIC_FILES, files};
use crate::output::{self, Failure};
use crate::tls::{Authorities, create_failure};

/// The folder of the proxy's certificate. No replica can have this name.
const CERTIFICATE_FOLDER: &str = "@proxy";

struct Program {
    name: &'static str,
    file: &'static str,
    /// The name of that file on the proxy.
    installed_as: &'static str,
    template: &'static str,
    server_line: fn(&Host, u16) -> String,
}

const PROGRAMS: [Program; 2] = [
    Program {
        name: "nginx",
        file: "nginx.conf",
        installed_as: "muster.conf",
        template: include_str!("templates/nginx.conf"),
        server_line: |host, port| format!("    server {} fail_timeout=5s;", host.with_port(port)),
    },
    Program {
        name: "haproxy",
        file: "haproxy.cfg",
        installed_as: "haproxy.cfg",
        template: include_str!("templates/haproxy.cfg"),
        server_line: |host, port| format!("    server {} {}", host.name, host.with_port(port)),
    },
];

/// Writes the configurations unless they exist, and packs each with its certificates.
pub(super) fn pack(installation: &Installation, site: &Site) -> Result<(), Failure> {
    let folder = installation.0.join("proxy");
    let mut certificates = Bundle::default();
    certificates.add("muster.pem", certificate_with_key(installation, site)?);
    certificates.add("muster-ca.crt", files::read(&installation.tls_folder().join("api-ca.crt"))?);

    for program in PROGRAMS {
        let file = folder.join(program.file);
        if !file.exists() {
            files::write(&file, program.configuration(site))?;
        }
        let configuration = files::read(&file)?;
        for host in site.hosts.iter().filter(|host| !configuration.contains(&host.address)) {
            output::write_stderr_line(&format!(
                "warning: {} lacks {}: add it or delete that file, and run muster bundle again",
                file.display(),
                host.address
            ));
        }

        let mut bundle = certificates.clone();
        bundle.add(program.installed_as, configuration);
        bundle.write(&folder.join(format!("{}.tar", program.name)))?;
    }
    Ok(())
}

impl Program {
    fn configuration(&self, site: &Site) -> String {
        let servers = site.hosts.iter().map(|host| (self.server_line)(host, site.shared_port()));
        self.template
            .replace("@SERVERS@", &servers.collect::<Vec<_>>().join("\n"))
            .replace("@HOST@", &site.url.host)
            .replace("@PORT@", &site.url.port.to_string())
    }
}

fn certificate_with_key(installation: &Installation, site: &Site) -> Result<String, Failure> {
    let tls = installation.tls_folder();
    let [mut certificate, mut key] = PUBLIC_FILES.map(|name| tls.join(name));
    if !certificate.exists() {
        let folder = tls.join(CERTIFICATE_FOLDER);
        if !folder.exists() {
            let added = Authorities::load(&tls)?.add_proxy(&folder, &site.url.host);
            added.map_err(|error| create_failure(&folder, error))?;
        }
        certificate = folder.join("api.crt");
        key = folder.join("api.key");
    }
    Ok(format!("{}\n{}", files::read(&certificate)?.trim_end(), files::read(&key)?))
}

pub(super) fn install_commands(installation: &Installation, site: &Site) -> Vec<String> {
    let archive = installation.word("proxy/nginx.tar");
    let unpack = "'sudo tar -xC /etc/nginx/conf.d && sudo systemctl reload-or-restart nginx'";
    let hosts = site.proxies.iter().filter(|proxy| proxy.parse::<std::net::IpAddr>().is_ok());
    hosts.map(|proxy| format!("ssh {proxy} {unpack} < {archive}")).collect()
}
