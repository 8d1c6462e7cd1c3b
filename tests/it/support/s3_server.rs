//! An S3 server on the loopback: moto, which `tests/s3/install` installs.

use std::path::Path;
use std::process::Command;

use super::process::Process;
use super::{http, ports, wait};

pub(crate) const S3_SECRET: &str = "a-dummy-secret-of-the-tests";

/// Runs until it is dropped.
pub(crate) struct S3Server {
    _process: Process,
    _folder: tempfile::TempDir,
    port: u16,
}

impl S3Server {
    /// None if moto is not installed.
    pub(crate) fn start() -> Option<S3Server> {
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("target/python/moto/bin/moto_server");
        if !program.exists() {
            super::skip("install moto with tests/s3/install");
            return None;
        }
        let (folder, port) = (tempfile::tempdir().unwrap(), ports::free());
        let mut command = Command::new(program.with_file_name("python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/s3/serve.py"));
        command.env_clear().envs(s3_environment(port));
        command.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
        let process = Process::spawn("moto", &mut command, &folder.path().join("log"));
        wait::until("moto to respond", || http::get(port, "/"));
        Some(S3Server { _process: process, _folder: folder, port })
    }

    pub(crate) fn environment(&self) -> Vec<(String, String)> {
        s3_environment(self.port)
    }

    pub(crate) fn create_bucket(&self, name: &str) {
        wait::until("the bucket to be created", || {
            http::request(self.port, "PUT", &format!("/{name}"), &[("content-length", "0")])
                .filter(|response| response.status == 200)
        });
    }
}

/// Static credentials and an endpoint on the loopback: without them, a client would contact the
/// instance metadata service and AWS.
pub(crate) fn s3_environment(port: u16) -> Vec<(String, String)> {
    let variables = [
        ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}")),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", "dummy".to_owned()),
        // As from a Kubernetes secret that was created from a file.
        ("AWS_SECRET_ACCESS_KEY", format!("{S3_SECRET}\n")),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).into()
}
