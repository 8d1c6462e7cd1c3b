//! PostgreSQL with the databases of a Pachyderm enterprise server: those in `tests/migration`, or
//! dumps of a real server in the folder `MUSTER_TEST_UPSTREAM`.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::process::Process;
use super::{ports, wait};

pub(crate) const POSTGRES_PASSWORD: &str = "a-password-of-postgres";
/// PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;

/// A file that was written by, or belongs to, the enterprise server.
pub(crate) fn upstream_file(name: &str) -> PathBuf {
    let folder = std::env::var_os("MUSTER_TEST_UPSTREAM").unwrap_or("tests/migration".into());
    Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join(name)
}

/// Runs until it is dropped. Accepts TLS with a self-signed certificate.
pub(crate) struct Postgres {
    process: Process,
    folder: tempfile::TempDir,
    programs: PathBuf,
    port: u16,
}

impl Postgres {
    /// None if PostgreSQL is not installed.
    pub(crate) fn start() -> Option<Postgres> {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs =
            versions.map(|it| it.path().join("bin")).find(|it| it.join("initdb").exists());
        let Some(programs) = programs else {
            super::skip("install Debian's package postgresql");
            return None;
        };
        let (folder, port) = (tempfile::tempdir().unwrap(), ports::free());
        let path = folder.path();
        let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(path.join("server.crt"), certified.cert.pem()).unwrap();
        fs::write(path.join("server.key"), certified.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(path.join("server.key"), Permissions::from_mode(0o600)).unwrap();
        let is_root = rustix::process::geteuid().is_root();
        for file in [path, &path.join("server.key")].into_iter().filter(|_| is_root) {
            chown(file, Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let command = |program: &str| {
            let mut command = Command::new(programs.join(program));
            command.env_clear().current_dir(path).args(["-D", "data"]);
            if is_root {
                command.uid(NOBODY).gid(NOBODY);
            }
            command
        };
        let flags = "--username=pachyderm --auth-local=trust --auth-host=scram-sha-256 --no-sync";
        let created =
            command("initdb").args(flags.split(' ')).arg("--encoding=UTF8").output().unwrap();
        assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
        let mut server = command("postgres");
        server.args(["-F", "-h", "127.0.0.1", "-p", &port.to_string(), "-k"]).arg(path);
        server.args(["--ssl=on", "--ssl-cert-file=../server.crt", "--ssl-key-file=../server.key"]);
        // Times must be read as UTC, whatever the zone of the server is.
        server.arg("--timezone=UTC+9");
        let process = Process::spawn("postgres", &mut server, &path.join("log"));
        let postgres = Postgres { process, folder, programs, port };
        wait::until("PostgreSQL to start", || postgres.try_execute("postgres", "").ok());
        postgres
            .execute("postgres", &format!("ALTER ROLE pachyderm PASSWORD '{POSTGRES_PASSWORD}'"));
        for database in ["pachyderm", "dex"] {
            postgres.execute("postgres", &format!("CREATE DATABASE {database}"));
            let dump = fs::read_to_string(upstream_file(&format!("{database}.sql"))).unwrap();
            // Older versions of psql do not know these commands.
            let is_guard =
                |line: &str| line.starts_with("\\restrict") || line.starts_with("\\unrestrict");
            let lines: Vec<&str> = dump.lines().filter(|line| !is_guard(line)).collect();
            postgres.execute(database, &lines.join("\n"));
        }
        Some(postgres)
    }

    /// Without the password.
    pub(crate) fn url(&self) -> String {
        format!("postgres://pachyderm@127.0.0.1:{}", self.port)
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.folder.path().join("server.crt")
    }

    /// Replaces `pg_hba.conf` for TCP, and the server's certificate and key. `ca` verifies clients.
    pub(crate) fn reconfigure(&self, rules: &str, certificate: &str, key: &str, ca: &str) {
        let rules = format!("local all all trust\n{rules}");
        for (name, text) in [
            ("data/pg_hba.conf", rules.as_str()),
            ("server.crt", certificate),
            ("server.key", key),
            ("ca.crt", ca),
        ] {
            fs::write(self.folder.path().join(name), text).unwrap();
        }
        self.execute("postgres", "ALTER SYSTEM SET ssl_ca_file = '../ca.crt'");
        self.execute("postgres", "SELECT pg_reload_conf()");
        // A new session has the setting after the server has read all files.
        let is_loaded = "SELECT 1 / length(current_setting('ssl_ca_file'))";
        wait::until("the new configuration", || self.try_execute("postgres", is_loaded).ok());
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn execute(&self, database: &str, sql: &str) {
        self.try_execute(database, sql).unwrap();
    }

    fn try_execute(&self, database: &str, sql: &str) -> Result<(), String> {
        let mut psql = Command::new(self.programs.join("psql"))
            .env_clear()
            .args(["-X", "-q", "-v", "ON_ERROR_STOP=1", "-U", "pachyderm", "-d", database])
            .args(["-p", &self.port.to_string(), "-h"])
            .arg(self.folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // If psql has exited, its status has the reason.
        drop(psql.stdin.take().unwrap().write_all(sql.as_bytes()));
        let ended = psql.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&ended.stderr).into_owned();
        if ended.status.success() { Ok(()) } else { Err(error) }
    }
}

impl Drop for Postgres {
    /// Unlike SIGKILL, this also ends its child processes and frees its shared memory.
    fn drop(&mut self) {
        if self.process.exit_status().is_none() {
            self.process.signal("-QUIT");
            self.process.wait();
        }
    }
}
