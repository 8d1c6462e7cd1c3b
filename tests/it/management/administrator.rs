//! An administrator with the command line, and one replica that is an identity provider.

use std::fs;

use serde_json::Value;

use super::RunningAgent;
use crate::support::auth::{ROOT_TOKEN, root_cli, use_token};
use crate::support::cli::{Cli, CommandOutput};
use crate::support::identity_admin::IdentityAdmin;
use crate::support::provider::start_provider_with_flags;
use crate::support::replicas::Replicas;
use crate::support::test_pachd::TestPachd;
use crate::support::transcript::Transcript;
use crate::support::wait;

pub(super) struct Administrator {
    pub(super) replicas: Replicas,
    pub(super) cli: Cli,
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

impl Administrator {
    pub(super) async fn start() -> Administrator {
        Administrator::with_flags(&[]).await
    }

    pub(super) async fn with_flags(flags: &[&str]) -> Administrator {
        let replicas = start_provider_with_flags(1, flags).await;
        replicas.client(0).wait_newest_level().await;
        Administrator { cli: root_cli(&replicas, 0), replicas }
    }

    /// Replaces the replica with one that is restored from this file.
    pub(super) fn restore(&mut self, snapshot: &str) {
        let file = self.cli.home().join(snapshot);
        self.replicas.restore(0, &["--restore", file.to_str().unwrap()]);
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        self.cli.run(&words(line))
    }

    pub(super) fn ok(&self, line: &str) -> String {
        self.cli.ok(&words(line))
    }

    /// Requires this exit code, and this text in standard error.
    #[track_caller]
    pub(super) fn fails(&self, line: &str, code: i32, text: &str) {
        let ran = self.run(line);
        assert!(ran.code == code && ran.err.contains(text), "muster {line}: {ran:?}");
    }

    /// Whatever the exit code is.
    pub(super) fn json(&self, line: &str) -> Value {
        let ran = self.run(&format!("{line} -o json"));
        serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("muster {line}: {ran:?}"))
    }

    /// Locks a user whom Muster may not know, and waits until all managed clusters have confirmed that.
    #[track_caller]
    pub(super) fn lock(&self, user: &str) {
        let lock = self.json(&format!("user lock {user} --wait 60s"));
        assert!(lock["pending"] == 0 && lock["unreachable"] == 0, "{lock}");
    }

    /// Repeats a command until its output has this value at a JSON pointer.
    pub(super) fn wait_json(&self, line: &str, pointer: &str, wanted: impl Into<Value>) {
        let wanted = wanted.into();
        wait::until(&format!("{wanted} at {pointer} in the output of {line}"), || {
            (self.json(line).pointer(pointer) == Some(&wanted)).then_some(())
        });
    }

    pub(super) fn transcript(&self) -> Transcript<'_> {
        Transcript::new(&self.cli, &self.replicas)
    }

    /// The IDs in `cluster list`.
    pub(super) fn listed(&self, flags: &str) -> Vec<String> {
        let list = self.json(&format!("cluster list {flags}"));
        let ids = list["clusters"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap());
        let mut ids: Vec<_> = ids.map(str::to_owned).collect();
        ids.sort();
        ids
    }

    /// Runs `commands` as a robot with these roles.
    pub(super) fn with_roles(&self, roles: &str, commands: impl FnOnce()) {
        self.ok(&format!("auth set enterprise {roles} robot:limited"));
        use_token(&self.cli, self.ok("auth get-robot-token limited --enterprise --quiet").trim());
        commands();
        use_token(&self.cli, ROOT_TOKEN);
    }

    pub(super) fn identity(&self) -> IdentityAdmin {
        IdentityAdmin::new(&self.replicas.client(0))
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.cli.home().join(file)).unwrap()
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.cli.home().join(file), text).unwrap();
    }

    /// Enrolls a new pachd 2.`minor`, and waits until its agent manages it.
    pub(super) async fn manage(
        &self,
        id: &str,
        minor: u32,
        flags: &str,
    ) -> (TestPachd, RunningAgent) {
        let pachd = TestPachd::start(minor).await;
        self.ok(&format!("{} {flags}", enroll(id, &pachd)));
        let credentials = self.cli.home().join(format!("muster-{id}/credentials.json"));
        let agent = RunningAgent::start(&credentials, &pachd);
        self.wait_json(&format!("cluster describe {id}"), "/managed", true);
        (pachd, agent)
    }
}

/// The command that enrolls a cluster without a question.
pub(crate) fn enroll(id: &str, pachd: &TestPachd) -> String {
    format!("cluster create {id} --cluster {} --yes", pachd.address)
}
