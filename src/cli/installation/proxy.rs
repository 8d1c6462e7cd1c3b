//! The files for a proxy in front of the replicas.

use std::net::{IpAddr, ToSocketAddrs as _};

use super::bundle::Bundle;
use super::site::{Host, Site};
use super::{Installation, PUBLIC_FILES, files};
use crate::output::{self, Failure};
use crate::tls::{Authorities, create_failure};

/// The folder of the proxy's certificate. No replica can have this name.
const CERTIFICATE_FOLDER: &str = "@proxy";

/// Ends a line whose IP address `muster bundle` keeps current. The host name follows.
const LOOKUP_MARK: &str = " # muster bundle looks up ";

struct Program {
    name: &'static str,
    file: &'static str,
    /// The name of that file on the proxy.
    installed_as: &'static str,
    template: &'static str,
    /// A word from the latest correction of the template. A file without it is outdated.
    latest_correction: &'static str,
    server_line: fn(&Host, u16) -> String,
    /// It does not start while a name in its file is missing from the DNS.
    needs_ip_addresses: bool,
}

const PROGRAMS: [Program; 2] = [
    Program {
        name: "nginx",
        file: "nginx.conf",
        installed_as: "muster.conf",
        template: include_str!("templates/nginx.conf"),
        latest_correction: "keepalive_requests",
        server_line: |host, port| format!("    server {} fail_timeout=5s;", host.with_port(port)),
        needs_ip_addresses: true,
    },
    Program {
        name: "haproxy",
        file: "haproxy.cfg",
        installed_as: "haproxy.cfg",
        template: include_str!("templates/haproxy.cfg"),
        latest_correction: "unready_replicas",
        server_line: |host, port| format!("    server {} {}", host.name, host.with_port(port)),
        needs_ip_addresses: false,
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
        let mut configuration = files::read(&file)?;
        if !configuration.contains(program.latest_correction) {
            // The user may have edited the file, so it is not replaced.
            let current = file.with_added_extension("new");
            files::write(&current, program.configuration(site))?;
            output::write_stderr_line(&format!(
                "warning: {} lacks fixes from this release: replace it with {}, keeping your own \
                 changes, and run muster bundle again",
                file.display(),
                current.display()
            ));
        }
        if program.needs_ip_addresses {
            let updated = with_current_addresses(&configuration, |name| look_up(name, site));
            if updated != configuration {
                files::write(&file, &updated)?;
                configuration = updated;
            }
        }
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
        let servers = site.hosts.iter().map(|host| {
            let line = (self.server_line)(host, site.shared_port());
            if self.needs_ip_addresses && host.address.parse::<IpAddr>().is_err() {
                format!("{line}{LOOKUP_MARK}{}", host.address)
            } else {
                line
            }
        });
        self.template
            .replace("@SERVERS@", &servers.collect::<Vec<_>>().join("\n"))
            .replace("@HOST@", &site.url.host)
            .replace("@PORT@", &site.url.port.to_string())
    }
}

/// Gives each marked line the IP address that its name has now. A line stays as it is if the name has
/// none, as when its host is lost.
fn with_current_addresses(configuration: &str, look_up: impl Fn(&str) -> Option<IpAddr>) -> String {
    let update = |line: &str| {
        let (directive, name) = line.split_once(LOOKUP_MARK)?;
        let mut words = directive.split_whitespace();
        let old = words.next().filter(|word| *word == "server").and(words.next())?;
        let (_, port) = old.rsplit_once(':')?;
        Some(line.replacen(old, &format!("{}:{port}", look_up(name.trim())?), 1))
    };
    let lines = configuration.split_inclusive('\n');
    lines.map(|line| update(line).unwrap_or_else(|| line.to_owned())).collect()
}

/// Replicas with a host name listen on IPv4.
fn look_up(name: &str, site: &Site) -> Option<IpAddr> {
    // Many hosts know their own name as a loopback address, which means something else to a proxy.
    let is_proxy_local =
        site.proxies.iter().all(|it| it.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()));
    let addresses = (name, 0).to_socket_addrs().into_iter().flatten().map(|socket| socket.ip());
    let found = addresses.filter(|ip| ip.is_ipv4() && (is_proxy_local || !ip.is_loopback())).min();

    if found.is_none() {
        output::write_stderr_line(&format!(
            "warning: cannot find the IP address of {name}: if you use nginx, check that host's line in \
             proxy/nginx.conf, or run muster bundle once the name exists"
        ));
    }
    found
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
    let hosts = site.proxies.iter().filter(|proxy| proxy.parse::<IpAddr>().is_ok());
    hosts.map(|proxy| format!("ssh {proxy} {unpack} < {archive}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nginx_file() -> String {
        let site = Site {
            url: "https://muster.example".parse().unwrap(),
            hosts: ["a.example", "b.example", "c.example"].map(|it| it.parse().unwrap()).into(),
            proxies: vec!["10.0.0.5".to_owned()],
        };
        with_current_addresses(&PROGRAMS[0].configuration(&site), |name| {
            Some([10, 0, 0, 11 + name.as_bytes()[0] - b'a'].into())
        })
    }

    #[test]
    fn the_manual_shows_the_generated_file() {
        let manual = include_str!("../../../docs/guides/one-port.md");
        let block = format!("```nginx\n{}```", nginx_file());
        assert!(manual.contains(&block), "one-port.md must contain:\n{block}");
    }

    #[test]
    fn a_new_address_is_followed_and_a_lost_name_keeps_its_old_one() {
        let edited = nginx_file().replace("fail_timeout=5s", "weight=2").replace('\n', "\r\n");
        let updated = with_current_addresses(&edited, |name| {
            (name == "b.example").then_some([10, 0, 0, 99].into())
        });
        assert_ne!(updated, edited);
        assert_eq!(updated, edited.replace("10.0.0.12:", "10.0.0.99:"));
    }
}
