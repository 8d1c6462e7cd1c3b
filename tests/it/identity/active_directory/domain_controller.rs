//! Samba as the domain controller of `example.com`, with only its LDAP service.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::CertificateParams;
use serde_json::{Value, json};

use crate::support::ldap_server::{merge, write_certificates};
use crate::support::process::Process;
use crate::support::{skip, wait};

/// Of all users.
pub(super) const PASSWORD: &str = "Secret 4 tests";

const SAMBA: &str = "/usr/sbin/samba";
const REQUIRED: [&str; 3] = [SAMBA, "/usr/share/samba/setup/ad-schema", "/usr/bin/ldapmodify"];

/// Runs until it is dropped.
pub(super) struct DomainController {
    _process: Process,
    folder: tempfile::TempDir,
    /// Samba's ports are fixed, so each test run has its own loopback address.
    pub(super) address: Ipv4Addr,
    ca: String,
}

impl DomainController {
    /// None without Samba or root.
    pub(super) fn start() -> Option<DomainController> {
        let folder = tempfile::tempdir().unwrap();
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        if !is_root || !REQUIRED.iter().all(|path| Path::new(path).exists()) {
            skip("run tests/login/install samba as root");
            return None;
        }
        // Process IDs have 22 bits.
        let address = Ipv4Addr::from(0x7f40_0000 | std::process::id());
        let ca = write_certificates(
            folder.path(),
            &CertificateParams::new([address.to_string()]).unwrap(),
        );
        let mut command =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/login/servers/samba"));
        command.arg(folder.path()).args([&address.to_string(), PASSWORD]);
        let mut process = Process::spawn("samba", &mut command, &folder.path().join("log"));
        wait::within(wait::TIMEOUT * 4, "Samba to listen", || {
            assert_eq!(process.exit_status(), None);
            TcpStream::connect((address, 636)).ok()
        });
        Some(DomainController { _process: process, folder, address, ca })
    }

    /// Applies LDIF changes. Entries without a `changetype` are added.
    pub(super) fn apply_ldif(&self, ldif: &str) {
        let mut process = Command::new("ldapmodify")
            .args(["-x", "-a", "-H", &format!("ldaps://{}", self.address)])
            .args(["-D", "Administrator@example.com", "-w", PASSWORD])
            .env("LDAPTLS_CACERT", self.folder.path().join("ca.pem"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        process.stdin.take().unwrap().write_all(ldif.as_bytes()).unwrap();
        let ended = process.wait_with_output().unwrap();
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    }

    /// The configuration of the manual, merged with `more`.
    pub(super) fn connector_config(&self, more: &Value) -> Value {
        let mut config = json!({
            "host": [self.address.to_string()],
            "rootCAData": self.ca,
            "bindDN": "muster@example.com",
            "bindPW": PASSWORD,
            "userSearch": {
                "baseDN": "dc=example,dc=com",
                "filter": "(&(objectCategory=person)(objectClass=user))",
                "username": ["sAMAccountName", "userPrincipalName"],
                "idAttr": "objectGUID",
                "emailAttr": "userPrincipalName",
                "nameAttr": "cn",
            },
            "groupSearch": {
                "baseDN": "dc=example,dc=com",
                "filter": "(objectClass=group)",
                "userMatchers": [{"userAttr": "tokenGroups", "groupAttr": "objectSid"}],
                "nameAttr": "sAMAccountName",
            },
        });
        merge(&mut config, more);
        config
    }
}

/// LDIF of a user in `ou=people`, with more lines.
pub(super) fn user(name: &str, more: &str) -> String {
    let quoted = format!("\"{PASSWORD}\"");
    let password: Vec<u8> = quoted.encode_utf16().flat_map(u16::to_le_bytes).collect();
    format!(
        "dn: cn={name},ou=people,dc=example,dc=com\nobjectClass: user\nsAMAccountName: {name}\n\
         userPrincipalName: {name}@example.com\nunicodePwd:: {}\n{more}\n\n",
        BASE64_STANDARD.encode(password)
    )
}

/// LDIF of a security group with one member, whose DN is given without the domain.
pub(super) fn group(name: &str, unit: &str, member: &str) -> String {
    format!(
        "dn: cn={name},ou={unit},dc=example,dc=com\nobjectClass: group\nsAMAccountName: {name}\n\
         member: {member},dc=example,dc=com\n\n"
    )
}
