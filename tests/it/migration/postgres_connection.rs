//! How `muster migrate database` connects to a real PostgreSQL: libpq's parameters, variables and
//! files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

use crate::support::cli::{Cli, CommandOutput};
use crate::support::postgres::{POSTGRES_PASSWORD, Postgres};

/// Each user can connect in one way.
const RULES: &str = "hostssl all tls 127.0.0.1/32 scram-sha-256
hostnossl all plain 127.0.0.1/32 scram-sha-256
hostssl all client 127.0.0.1/32 cert
host all pachyderm,broken 127.0.0.1/32 scram-sha-256
";
const SERVICES: &str = "[plain]
# The variables have the rest.
user=plain
sslmode=disable
[strict]
user=plain
sslmode=require
[wrong]
sslmod=require
";
const SERVER_SERIAL: u64 = 7;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn ca(name: &str) -> Ca {
    let mut parameters = parameters(name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

/// A certificate and its key.
fn issue(ca: &Ca, name: &str, serial: u64) -> (String, String) {
    let (mut parameters, key) = (parameters(name), KeyPair::generate().unwrap());
    parameters.serial_number = Some(serial.into());
    (parameters.signed_by(&key, ca).unwrap().pem(), key.serialize_pem())
}

fn revocation_list(ca: &Ca, serial: u64) -> String {
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2001, 1, 1),
        next_update: date_time_ymd(2099, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2001, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(ca).unwrap().pem().unwrap()
}

/// A server whose certificate has the name `db.example`, and the files of its clients.
struct Server {
    postgres: Postgres,
    files: Vec<(&'static str, String)>,
}

impl Server {
    fn start() -> Option<Server> {
        let postgres = Postgres::start()?;
        let (trusted, other) = (ca("trusted"), ca("other"));
        let (certificate, key) = issue(&trusted, "db.example", SERVER_SERIAL);
        postgres.reconfigure(RULES, &certificate, &key, &trusted.pem());
        let users = [("tls", ""), ("plain", ""), ("client", ""), ("broken", "\n")];
        let users = users.map(|(user, end)| {
            format!("CREATE USER {user} SUPERUSER PASSWORD '{POSTGRES_PASSWORD}{end}';")
        });
        postgres.execute("postgres", &users.concat());
        let (certificate, key) = issue(&trusted, "client", 8);
        let others = revocation_list(&other, SERVER_SERIAL);
        let files = vec![
            ("ca", trusted.pem()),
            ("other", other.pem()),
            ("crt", certificate),
            ("key", key),
            ("revoked", others.clone() + &revocation_list(&trusted, SERVER_SERIAL)),
            ("valid", others + &revocation_list(&trusted, 9)),
            ("pass", format!("*:1:*:*:wrong\n127.0.0.1:*:*:pachyderm:{POSTGRES_PASSWORD}\n")),
            ("pg_service.conf", SERVICES.to_owned()),
            ("wrong", "*:*:*:*:wrong\n".to_owned()),
        ];
        Some(Server { postgres, files })
    }

    /// The words of a case are variables, flags, `PATH<FILE` for a copy in the home folder, and
    /// parameters. By default, the variables have the address and the password.
    fn migrate(&self, case: &str) -> CommandOutput {
        let port = self.postgres.port();
        let defaults = format!("PGHOST=127.0.0.1 PGPORT={port} PGPASSWORD={POSTGRES_PASSWORD}");
        let (variables, words): (Vec<&str>, Vec<&str>) =
            defaults.split(' ').chain(case.split(' ')).partition(|word| word.starts_with("PG"));
        let variables = variables.iter().map(|word| word.split_once('=').unwrap());
        let cli = Cli::with_environment(variables.map(|(a, b)| (a.into(), b.into())).collect());
        fs::create_dir(cli.home().join(".postgresql")).unwrap();
        for (name, text) in &self.files {
            write(&cli.home().join(name), text, if *name == "wrong" { 0o644 } else { 0o600 });
        }
        let (mut flags, mut connection) = (Vec::new(), Vec::new());
        for word in words {
            if let Some((path, file)) = word.split_once('<') {
                fs::copy(cli.home().join(file), cli.home().join(path)).unwrap();
            } else if word.starts_with("--") {
                flags.push(word);
            } else {
                connection.push(word);
            }
        }
        let connection = connection.join(" ");
        if !connection.is_empty() {
            flags.extend(["--postgres", connection.as_str()]);
        }
        cli.run(&[&["migrate", "database"], &flags[..]].concat())
    }

    /// Each case has its exit code and a part of the output.
    fn check(&self, cases: &[(&str, i32, &str)]) {
        let results = cases.iter().map(|(case, code, text)| (case, code, text, self.migrate(case)));
        let wrong = results.filter(|(_, code, text, ran)| {
            let printed = format!("{}{}", ran.out, ran.err);
            ran.code != **code || !printed.contains(**text) || printed.contains(POSTGRES_PASSWORD)
        });
        let wrong: Vec<_> = wrong.map(|(case, .., ran)| (case, ran.code, ran.err)).collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

const PLAN: &str = "MIGRATED";

#[test]
fn tls_parameters_are_honoured_or_refused() {
    let Some(server) = Server::start() else { return };
    server.check(&[
        ("user=plain sslmode=disable sslrootcert=missing", 0, PLAN),
        ("user=tls sslmode=disable", 1, "no encryption"),
        ("user=plain sslmode=allow", 0, PLAN),
        ("user=tls sslmode=allow", 0, PLAN),
        ("user=plain", 0, PLAN),
        ("user=tls", 0, PLAN),
        ("user=tls sslmode=require", 0, PLAN),
        ("user=plain sslmode=require", 1, "SSL encryption"),
        ("user=plain PGSSLMODE=require", 1, "SSL encryption"),
        ("user=plain PGREQUIRESSL=1", 1, "SSL encryption"),
        ("user=plain PGSSLMODE=require sslmode=disable", 0, PLAN),
        ("sslrootcert=other", 1, "UnknownIssuer"),
        ("sslmode=require .postgresql/root.crt<other", 1, "UnknownIssuer"),
        ("sslmode=require sslrootcert=missing", 2, "sslrootcert cannot be read"),
        ("sslmode=verify-ca sslrootcert=ca", 0, PLAN),
        ("PGSSLMODE=verify-ca PGSSLROOTCERT=other", 1, "UnknownIssuer"),
        ("PGSSLMODE=verify-full", 2, "needs CA certificates"),
        ("sslmode=verify-full sslrootcert=ca", 1, "not valid for name"),
        ("sslmode=verify-full sslrootcert=ca host=db.example hostaddr=127.0.0.1", 0, PLAN),
        ("sslmode=require sslrootcert=system", 2, "sslmode must be verify-full"),
        ("sslmode=disable --postgres-ca-cert=ca", 1, "not valid for name"),
        ("sslmode=verify-ca --postgres-ca-cert=ca", 0, PLAN),
        ("sslmode=verify-ca sslrootcert=ca sslcrl=valid", 0, PLAN),
        ("sslmode=verify-ca sslrootcert=ca sslcrl=revoked", 1, "Revoked"),
        ("sslrootcert=ca .postgresql/root.crl<revoked", 1, "Revoked"),
        ("sslrootcert=ca sslcrl=ca", 2, "sslcrl cannot be used"),
        ("PGSSLCRL=valid", 2, "PGSSLCRL needs"),
        ("user=client", 1, "valid client certificate"),
        ("user=client sslcert=crt sslkey=key", 0, PLAN),
        ("user=client .postgresql/postgresql.crt<crt .postgresql/postgresql.key<key", 0, PLAN),
        ("user=client PGSSLCERT=crt PGSSLKEY=key sslcertmode=disable", 1, "client certificate"),
        ("sslcert=crt", 2, "set sslkey"),
        ("channel_binding=require gssencmode=disable", 0, PLAN),
        ("PGCHANNELBINDING=require sslmode=disable", 1, "channel binding"),
        ("user=tls ssl_max_protocol_version=TLSv1.2 sslsni=0", 0, PLAN),
        ("ssl_max_protocol_version=TLSv1.2 PGSSLMINPROTOCOLVERSION=TLSv1.3", 2, "is above"),
        ("sslnegotiation=direct", 2, "sslnegotiation is direct"),
        ("PGGSSENCMODE=require", 2, "PGGSSENCMODE supports only"),
        ("PGREQUIREPEER=a", 2, "PGREQUIREPEER is not supported"),
        ("PGCLIENTENCODING=LATIN1 sslcompression=1 target_session_attrs=primary", 0, PLAN),
        ("target_session_attrs=standby", 1, "not read only"),
        ("PGSERVICE=plain PGUSER=nobody .pg_service.conf<pg_service.conf", 0, PLAN),
        ("service=plain sslmode=require PGSERVICEFILE=pg_service.conf", 1, "SSL encryption"),
        ("service=strict PGSSLMODE=disable PGSYSCONFDIR=.", 1, "SSL encryption"),
        ("service=wrong PGSYSCONFDIR=.", 2, "line 9 is not a parameter"),
        ("PGSERVICE=a PGSYSCONFDIR=.", 2, "is not defined"),
    ]);
}

#[test]
fn passwords_come_from_all_sources_and_are_never_printed() {
    let Some(server) = Server::start() else { return };
    let (port, password) = (server.postgres.port(), POSTGRES_PASSWORD);
    server.check(&[
        ("PGPASSWORD= .pgpass<pass", 0, PLAN),
        ("PGPASSWORD= PGPASSFILE=pass", 0, PLAN),
        ("PGPASSWORD= .pgpass<wrong", 1, "~/.pgpass is not used"),
        ("PGPASSWORD= passfile=missing", 2, "passfile cannot be read"),
        ("PGPASSWORD=other .pgpass<pass", 1, "password authentication failed"),
        (&format!("PGPASSWORD={password}\n"), 0, PLAN),
        (&format!("PGPASSWORD={password}\n PGUSER=broken"), 0, PLAN),
        (&format!("PGPASSWORD=other password={password}"), 0, PLAN),
        (&format!("postgres://u:x@127.0.0.1:{port}/{password}@127.0.0.1/d"), 2, "%40"),
        (&format!("postgres://localhost:{password}"), 2, "port has an invalid"),
        ("PGHOST=", 2, "there is no host"),
    ]);
}

#[test]
fn text_of_the_database_cannot_control_the_terminal_or_forge_lines() {
    let Some(postgres) = Postgres::start() else { return };
    let text = "a\nFORGED\r\u{1b}[2J\u{9b}";
    postgres.execute("dex", &format!("UPDATE connector SET id = '{text}' WHERE id = 'hub'"));
    let cli = Cli::with_environment(vec![("PGPASSWORD".to_owned(), POSTGRES_PASSWORD.to_owned())]);
    for flag in ["--output=table", "--output=json", &format!("--dex-database={text}")] {
        let ran = cli.run(&["migrate", "database", "--postgres", &postgres.url(), flag]);
        let printed = ran.out + &ran.err;
        assert!(printed.contains("FORGED") && !printed.contains("\nFORGED"), "{printed}");
        assert!(!printed.contains(|c: char| c.is_control() && c != '\n'), "{printed:?}");
    }
}

#[test]
fn a_connection_string_without_quotes_is_not_printed() {
    let run = |word| Cli::new().run(&["migrate", "database", "--postgres", "user=a", word]);
    let ran = run("password=hush");
    assert!(ran.code == 2 && ran.err.contains("in quotes") && !ran.err.contains("hush"), "{ran:?}");
    assert!(run("--misspelt").err.contains("--misspelt"));
}
