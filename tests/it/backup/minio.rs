//! Backups in MinIO, which checks requests more strictly than moto, and has quotas.

use std::path::Path;
use std::process::Command;

use super::clouds::{every_second, use_destination};
use super::scheduled::{FAILURES, WRITTEN, logged, register_cluster};
use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::s3_server::{S3_SECRET, s3_environment};
use crate::support::{http, ports, skip, wait};

struct Minio {
    _process: Process,
    _folder: tempfile::TempDir,
    port: u16,
}

impl Minio {
    /// It has the bucket `backups`.
    fn start() -> Option<Minio> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/minio/bin/minio");
        if !program.exists() {
            skip("install MinIO with tests/s3/install");
            return None;
        }
        let (folder, port) = (tempfile::tempdir().unwrap(), ports::free());
        let mut command = Command::new(program);
        command.env_clear().env("HOME", folder.path());
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        command.envs([("MINIO_ROOT_USER", "dummy"), ("MINIO_ROOT_PASSWORD", S3_SECRET)]);
        command.args(["server", "--address", &format!("127.0.0.1:{port}")]);
        command.arg(folder.path().join("data"));
        let process = Process::spawn("minio", &mut command, &folder.path().join("log"));
        wait::until("MinIO to respond", || http::get(port, "/minio/health/live"));

        let minio = Minio { _process: process, _folder: folder, port };
        minio.put("/backups", "");
        Some(minio)
    }

    fn put(&self, path: &str, body: &str) {
        let mut curl = Command::new("curl");
        curl.args(["--fail", "--silent", "--noproxy", "*", "--request", "PUT", "--data", body]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("dummy:{S3_SECRET}")]);
        curl.args(["--header", &format!("x-amz-content-sha256: {}", sha256(body))]);
        curl.arg(format!("http://127.0.0.1:{}{path}", self.port));
        wait::until(path, || curl.status().unwrap().success().then_some(()));
    }

    /// 0 removes the quota.
    fn set_quota(&self, bytes: u64) {
        let quota = format!(r#"{{"size": {bytes}, "quota": {bytes}, "quotatype": "hard"}}"#);
        self.put("/minio/admin/v3/set-bucket-quota?bucket=backups", &quota);
    }
}

fn sha256(text: &str) -> String {
    hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes()))
}

#[tokio::test]
async fn backups_go_to_minio() {
    let Some(minio) = Minio::start() else { return };
    use_destination("s3://backups/muster", s3_environment(minio.port)).await;
}

#[tokio::test]
async fn a_bucket_at_its_quota_is_full_until_the_quota_is_raised() {
    let Some(minio) = Minio::start() else { return };
    minio.set_quota(1);
    let replicas = every_second("s3://backups/muster", s3_environment(minio.port));
    register_cluster(&replicas).await;
    wait::until("a failure", || replicas.metric(0, FAILURES).filter(|count| *count > 0));

    let cli = Cli::connected(&replicas.pachd_address(0));
    wait::until("the cause", || {
        cli.run(&["cluster", "events"]).out.contains("the destination is full").then_some(())
    });
    minio.set_quota(0);
    wait::until("a backup", || logged(&replicas, WRITTEN).pop());
}
