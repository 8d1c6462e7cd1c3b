//! An OpenLDAP server with test data: Debian's `slapd` on free ports, in its own folder.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use super::{ports, wait};

const SLAPD: &str = "/usr/sbin/slapd";
const ADMIN_BIND: [&str; 4] = ["-D", "cn=admin,dc=example", "-w", "admin's secret"];

/// Attributes of other directory servers, for entries with the class `extensibleObject`.
const FOREIGN_ATTRIBUTES: [&str; 7] = [
    "userAccountControl",
    "msDS-User-Account-Control-Computed",
    "accountExpires",
    "lockoutTime",
    "pwdLastSet",
    "nsAccountLock",
    "krbPrincipalExpiration",
];

/// Runs until it is dropped.
pub(crate) struct LdapServer {
    process: Child,
    folder: tempfile::TempDir,
    plain: u16,
    encrypted: u16,
    /// PEM of the CA.
    pub(crate) ca: String,
}

impl LdapServer {
    /// None if OpenLDAP is not installed.
    pub(crate) fn start() -> Option<LdapServer> {
        LdapServer::start_with(&local_certificate(), "")
    }

    /// The same with this certificate and more global lines of `slapd.conf`.
    pub(crate) fn start_with(
        certificate: &CertificateParams,
        settings: &str,
    ) -> Option<LdapServer> {
        if !Path::new(SLAPD).exists() || Command::new("ldapmodify").arg("-VV").output().is_err() {
            super::skip("install Debian's packages slapd and ldap-utils");
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        let (plain, encrypted) = (ports::free(), ports::free());
        let ca = write_certificates(folder.path(), certificate);
        fs::create_dir(folder.path().join("data")).unwrap();
        let configuration = folder.path().join("slapd.conf");
        fs::write(&configuration, slapd_conf(folder.path(), settings)).unwrap();
        let process = Command::new(SLAPD)
            .arg("-f")
            .arg(&configuration)
            .args(["-d", "stats", "-h"])
            .arg(format!("ldap://127.0.0.1:{plain} ldaps://127.0.0.1:{encrypted}"))
            .stderr(fs::File::create(folder.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let directory = LdapServer { process, folder, plain, encrypted, ca };
        wait::until("slapd to listen", || std::net::TcpStream::connect(("127.0.0.1", plain)).ok());
        directory.apply_ldif(&test_entries());
        Some(directory)
    }

    /// The number of searches so far.
    pub(crate) fn searches(&self) -> usize {
        fs::read_to_string(self.folder.path().join("log")).unwrap().matches(" SRCH base=").count()
    }

    /// Applies LDIF changes. Entries without a `changetype` are added.
    pub(crate) fn apply_ldif(&self, ldif: &str) {
        let mut process = Command::new("ldapmodify")
            .args(["-x", "-a", "-M", "-H", &format!("ldap://127.0.0.1:{}", self.plain)])
            .args(ADMIN_BIND)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        process.stdin.take().unwrap().write_all(ldif.as_bytes()).unwrap();
        let ended = process.wait_with_output().unwrap();
        let log = || fs::read_to_string(self.folder.path().join("log")).unwrap();
        let error = String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.success(), "{error}\n{}", log());
    }

    /// Replaces an attribute of a user; an empty value deletes it.
    pub(crate) fn set_attribute(&self, user: &str, attribute: &str, value: &str) {
        let value =
            if value.is_empty() { String::new() } else { format!("{attribute}: {value}\n") };
        self.apply_ldif(&format!(
            "dn: employeeNumber={user},ou=people,dc=example\nchangetype: modify\n\
             replace: {attribute}\n{value}\n"
        ));
    }

    /// Configuration of a connector that finds all users, merged with `more`.
    pub(crate) fn connector_config(&self, more: &Value) -> Value {
        let mut config = json!({
            "host": format!("127.0.0.1:{}", self.encrypted),
            "rootCAData": self.ca,
            "bindDN": "cn=reader,dc=example",
            "bindPW": "reader's secret",
            "userSearch": {
                "baseDN": "ou=people,dc=example",
                "username": "uid",
                "idAttr": "uid",
                "emailAttr": "mail",
                "nameAttr": "cn",
            },
            "groupSearch": {
                "baseDN": "ou=groups,dc=example",
                "userMatchers": [{"userAttr": "DN", "groupAttr": "member"}],
                "nameAttr": "cn",
            },
        });
        merge(&mut config, more);
        config
    }

    /// Connector settings for the port without TLS.
    pub(crate) fn without_tls(&self) -> Value {
        json!({"host": format!("127.0.0.1:{}", self.plain)})
    }
}

impl Drop for LdapServer {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Merges objects recursively; `more` takes precedence.
pub(crate) fn merge(config: &mut Value, more: &Value) {
    match (config, more) {
        (Value::Object(config), Value::Object(more)) => {
            for (key, value) in more {
                merge(config.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (config, more) => config.clone_from(more),
    }
}

pub(crate) fn local_certificate() -> CertificateParams {
    CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap()
}

/// Writes a CA as `ca.pem`, and a server's `own.pem` and `own.key`. Returns the CA as PEM.
pub(crate) fn write_certificates(folder: &Path, certificate: &CertificateParams) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Test CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = certificate.signed_by(&key, &ca).unwrap();
    fs::write(folder.join("ca.pem"), ca.pem()).unwrap();
    fs::write(folder.join("own.pem"), own.pem()).unwrap();
    fs::write(folder.join("own.key"), key.serialize_pem()).unwrap();
    fs::set_permissions(folder.join("own.key"), fs::Permissions::from_mode(0o600)).unwrap();
    ca.pem()
}

fn slapd_conf(folder: &Path, settings: &str) -> String {
    let folder = folder.display();
    let schema = "/etc/ldap/schema";
    let mut foreign = String::new();
    for (number, name) in FOREIGN_ATTRIBUTES.iter().enumerate() {
        let string = "1.3.6.1.4.1.1466.115.121.1.15";
        writeln!(foreign, "attributetype ( 1.1.2.{number} NAME '{name}' SYNTAX {string} )")
            .unwrap();
    }
    format!(
        "include {schema}/core.schema\n\
         include {schema}/cosine.schema\n\
         include {schema}/nis.schema\n\
         include {schema}/inetorgperson.schema\n\
         {foreign}\
         modulepath /usr/lib/ldap\n\
         moduleload back_mdb\n\
         moduleload memberof\n\
         moduleload ppolicy\n\
         TLSCACertificateFile {folder}/ca.pem\n\
         TLSCertificateFile {folder}/own.pem\n\
         TLSCertificateKeyFile {folder}/own.key\n\
         sizelimit size.soft=50 size.pr=100 size.prtotal=unlimited\n\
         {settings}\n\
         database mdb\n\
         suffix dc=example\n\
         rootdn cn=admin,dc=example\n\
         rootpw \"admin's secret\"\n\
         directory {folder}/data\n\
         dbnosync\n\
         access to attrs=userPassword by anonymous auth by * none\n\
         access to * by users read by * auth\n\
         overlay memberof\n\
         overlay ppolicy\n\
         ppolicy_default cn=policy,dc=example\n"
    )
}

/// The test data as LDIF.
fn test_entries() -> String {
    let mut ldif = String::from(
        "dn: dc=example\nobjectClass: domain\ndc: example\n\n\
         dn: ou=people,dc=example\nobjectClass: organizationalUnit\nou: people\n\n\
         dn: ou=groups,dc=example\nobjectClass: organizationalUnit\nou: groups\n\n\
         dn: cn=policy,dc=example\nobjectClass: device\nobjectClass: pwdPolicy\ncn: policy\n\
         pwdAttribute: userPassword\npwdLockout: TRUE\npwdMaxFailure: 3\n\n\
         dn: cn=reader,dc=example\nobjectClass: device\nobjectClass: simpleSecurityObject\n\
         cn: reader\nuserPassword: reader's secret\n\n\
         dn: ou=elsewhere,ou=people,dc=example\nobjectClass: referral\n\
         objectClass: extensibleObject\nou: elsewhere\nref: ldap://127.0.0.1:1/dc=elsewhere\n\n",
    );
    for (uid, name, mail) in [
        ("ann", "Ann Example", "mail: ann@example.com\n"),
        ("busy", "In Many Groups", "mail: busy@example.com\n"),
        ("locked", "Locked Out", "mail: locked@example.com\n"),
        ("twin1", "A Twin", "mail: twin@example.com\n"),
        ("twin2", "A Twin", "mail: twin@example.com\n"),
        ("silent", "Without Address", ""),
        ("odd (name)*\\, zoë", "Odd", "mail: odd@example.com\n"),
    ] {
        let dn = uid.split(' ').next().unwrap();
        write!(
            ldif,
            "dn: employeeNumber={dn},ou=people,dc=example\nobjectClass: inetOrgPerson\n\
             objectClass: extensibleObject\nemployeeNumber: {dn}\nuid: {uid}\ncn: {name}\nsn: {name}\n\
             userPassword: {dn}'s secret\n{mail}\n"
        )
        .unwrap();
    }
    let ann = "employeeNumber=ann,ou=people,dc=example";
    // Each group is a member of the next one, and the last of the first.
    for (name, member) in [("inner", "top"), ("outer", "inner"), ("top", "outer")] {
        let ann = if name == "inner" { format!("member: {ann}\n") } else { String::new() };
        write!(
            ldif,
            "dn: cn={name},ou=groups,dc=example\nobjectClass: groupOfNames\ncn: {name}\n\
             member: cn={member},ou=groups,dc=example\n{ann}\n"
        )
        .unwrap();
    }
    ldif.push_str(
        "dn: cn=unix,ou=groups,dc=example\nobjectClass: posixGroup\ncn: unix\ngidNumber: 7\n\
         memberUid: ann\n\n",
    );
    for number in 0..150 {
        write!(
            ldif,
            "dn: cn=g{number:03},ou=groups,dc=example\nobjectClass: groupOfNames\ncn: g{number:03}\n\
             member: employeeNumber=busy,ou=people,dc=example\n\n"
        )
        .unwrap();
    }
    ldif
}
