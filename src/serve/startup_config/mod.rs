//! Applies the part of a replica's configuration that the whole group stores: at the start, and
//! when a file of `--variable-file` changes.
//!
//! What one replica writes reaches all, so a rolling restart alone would protect nothing. A replica
//! therefore plans first. With an error it writes nothing, and reports a problem.

mod identity;
mod outdated;
mod peer_address;
mod plan;
mod retry;
mod write;

use std::time::Duration;

use muster_actors::backup::BackUpSoon;
use muster_actors::context::ServerContext;
use muster_base::license::TrustRoots;
use muster_base::runtime::supervisor;
use muster_config::{Config, PachydermEnvironment, Settings};
use muster_replica::health::{
    Check, ExpectedAuth, HealthProblem, ProblemKind, ServingMode, SharedSettings,
};
use muster_state::State;
use muster_state::fleet::OWN_ID;
use muster_state::secret::token_digest;
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) use self::plan::invalid_values;
use self::plan::{Plan, Planner, SetupError};
use self::retry::{COMMAND_TIMEOUT, error_text, retry_until_decided};

const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The obstacle may be in the group, and end without a change of the configuration.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct StartupConfig {
    server: &'static ServerContext,
    trust_roots: TrustRoots,
    settings: Settings,
    wanted: PachydermEnvironment,
    /// What the replicas compare, which includes parts of `wanted`.
    shared: watch::Sender<SharedSettings>,
    /// What this process has last written completely.
    applied: Option<PachydermEnvironment>,
    /// Whether this process has seen one root token replace another. A file that only arrives late has
    /// not changed.
    has_root_token_changed: bool,
}

/// None unless the configuration asks for auth.
pub(super) fn expected_auth(config: &Config, settings: &Settings) -> Option<ExpectedAuth> {
    let environment = &config.environment;
    let setup = config.setup.as_ref().filter(|setup| setup.activates_auth);
    if !environment.activates_auth && !environment.activates_with_license && setup.is_none() {
        return None;
    }

    let sources = || [environment].into_iter().chain(setup);
    Some(ExpectedAuth {
        has_license: settings.has_file_for("LICENSE_KEY")
            || sources().any(|source| source.license_key.is_some()),
        has_root_token: settings.has_file_for("AUTH_ROOT_TOKEN")
            || sources().any(|source| source.root_token.is_some()),
        is_permanent: environment.activates_auth,
    })
}

impl StartupConfig {
    pub(super) fn new(
        server: &'static ServerContext,
        trust_roots: TrustRoots,
        settings: Settings,
        shared: watch::Sender<SharedSettings>,
    ) -> StartupConfig {
        let wanted = server.config.environment.clone();
        StartupConfig {
            server,
            trust_roots,
            settings,
            wanted,
            shared,
            applied: None,
            has_root_token_changed: false,
        }
    }

    pub(super) async fn run(self) {
        tokio::join!(
            peer_address::update_peer_address(self.server),
            Box::pin(self.apply_and_follow())
        );
    }

    async fn apply_and_follow(mut self) {
        Box::pin(self.set_up_new_group()).await;

        let mut has_started = false;
        loop {
            // Unchanged parts stay as they are, because a newer replica may have written others.
            let mut changes = match &self.applied {
                Some(applied) => self.wanted.changes_since(applied),
                None => self.wanted.clone(),
            };
            if self.awaits_activation() {
                changes.root_token.clone_from(&self.wanted.root_token);
                changes.activates_with_license = true;
            }
            self.drop_replaced_root_token(&mut changes).await;
            let plan = self.plan(&changes).await;
            if !plan.errors.is_empty() {
                self.report(&plan);
            }

            if plan.may_write && self.applied.is_none() {
                write::settings(self.server).await;
            }
            if !has_started {
                finish_start(self.server);
                has_started = true;
            }
            if plan.may_write {
                if self.applied.is_none() {
                    outdated::omit(self.server, &mut changes).await;
                }
                let rejected = write::environment(self.server, &changes).await;
                if plan.errors.is_empty() {
                    self.record_result(&rejected).await;
                }
            } else {
                self.apply_changed_root_token(changes).await;
            }

            let may_activate =
                self.wanted.activates_with_license && !self.server.replica.has_seen_auth();
            if self.is_applied() && !self.settings.has_variable_files() && !may_activate {
                return;
            }
            self.wait_for_next_attempt().await;
        }
    }

    /// A replaced host brings the file of the first day, which must not undo a later license or root
    /// token. The login is written last, so an interrupted set-up is repeated.
    async fn set_up_new_group(&self) {
        let Some(setup) = &self.server.config.setup else { return };
        let state = self.current_state().await;
        let has_clusters = state.fleet().iter().any(|(id, _)| id != OWN_ID);
        if !has_clusters && state.auth().configuration().is_none() {
            write::environment(self.server, setup).await;
            // The first scheduled backup may have been written before there was anything to keep.
            self.server.backup.notify(BackUpSoon);
        }
    }

    /// Leaves out a replaced root token in a file that has not changed since the start. Otherwise each
    /// restart would undo a rotation.
    async fn drop_replaced_root_token(&self, changes: &mut PachydermEnvironment) {
        let Some(token) = &changes.root_token else { return };
        let has_file = self.settings.has_file_for("AUTH_ROOT_TOKEN");
        if self.has_root_token_changed || (!has_file && self.wanted.activates_auth) {
            return;
        }

        let state = self.current_state().await;
        if !has_file {
            // As in Pachyderm, a variable replaces the root token only with `ACTIVATE_AUTH`.
            changes.root_token.take_if(|_| state.auth().is_on());
        } else if state.auth().tokens().is_revoked(&token_digest(token.expose())) {
            tracing::warn!(
                "ignoring the root token in the file, which was replaced: write the current root \
                 token, or a new one, to that file"
            );
            changes.root_token = None;
        }
    }

    /// A leaked token must end even while another file has an error.
    async fn apply_changed_root_token(&mut self, changes: PachydermEnvironment) {
        let Some(applied) = &mut self.applied else { return };
        let root_token = changes.root_token;
        let only_token = PachydermEnvironment { root_token, ..PachydermEnvironment::default() };
        if write::environment(self.server, &only_token).await.is_empty() {
            applied.root_token.clone_from(&self.wanted.root_token);
        }
    }

    /// Whether the license has arrived with which the root token activates auth.
    fn awaits_activation(&self) -> bool {
        self.wanted.activates_with_license
            && !self.server.replica.has_seen_auth()
            && self.server.reader.with_local(write::is_licensed)
    }

    fn is_closed(&self) -> bool {
        self.server.reader.with_local(|state| self.server.replica.serving_mode(state))
            == ServingMode::Closed
    }

    fn is_applied(&self) -> bool {
        self.applied.as_ref() == Some(&self.wanted)
    }

    async fn plan(&self, wanted: &PachydermEnvironment) -> Plan {
        let state = self.current_state().await;
        Planner { server: self.server, trust_roots: &self.trust_roots, state: &state, wanted }
            .plan()
    }

    async fn current_state(&self) -> State {
        let server = self.server;
        loop {
            let read = || async {
                server.reader.read_linearizable(Instant::now() + COMMAND_TIMEOUT).await
            };
            match retry_until_decided("the configuration", read).await {
                Ok(state) => return state,
                Err(error) => tracing::warn!(
                    error = error_text(error),
                    "cannot read the stored configuration, retrying"
                ),
            }
            tokio::time::sleep(COMMAND_TIMEOUT).await;
        }
    }

    fn report(&self, Plan { errors, .. }: &Plan) {
        for SetupError { summary, detail } in errors {
            tracing::error!(
                detail,
                "the group-wide settings from the environment are not applied: {summary}"
            );
        }

        // A changed file reaches all running replicas, so there is no rollout to stop.
        let kind = if self.applied.is_some() {
            ProblemKind::ConfigurationPending
        } else {
            ProblemKind::ConfigurationRefused
        };
        let problem = errors.first().map(|first| {
            HealthProblem::new(
                kind,
                format!(
                    "the group-wide settings from the environment are not applied: {}",
                    first.summary
                ),
            )
        });
        self.server.replica.report(Check::Configuration, problem);
    }

    async fn record_result(&mut self, rejected: &[&str]) {
        let replica = &self.server.replica;
        if rejected.is_empty() {
            outdated::remember(self.server, &self.wanted).await;
            self.applied = Some(self.wanted.clone());
            replica.report(Check::Configuration, None);
            return;
        }

        let text = format!(
            "the group has rejected {} from the environment: see the replica's log",
            rejected.join(" and ")
        );
        replica.report(
            Check::Configuration,
            [HealthProblem::new(ProblemKind::ConfigurationPending, text)],
        );
    }

    /// Returns when the files have changed, or when it is time to repeat a failed attempt.
    async fn wait_for_next_attempt(&mut self) {
        let retry_at = Instant::now() + RETRY_INTERVAL;
        let mut previous = self.wanted.clone();
        let was_closed = self.is_closed();
        while self.is_applied() || Instant::now() < retry_at {
            tokio::time::sleep(FILE_POLL_INTERVAL).await;
            // A person has brought the license that auth was waiting for.
            if (self.is_closed() && !was_closed) || (self.is_applied() && self.awaits_activation())
            {
                return;
            }

            let settings = self.settings.clone();
            self.settings = supervisor::blocking(move || settings.with_current_files()).await;

            // A file may be half written, so a change counts when it is read twice.
            let current = PachydermEnvironment::read(&self.settings);
            if current != self.wanted && current == previous {
                let had_root_token = self.wanted.root_token.is_some();
                if had_root_token && current.root_token != self.wanted.root_token {
                    self.has_root_token_changed = true;
                }
                self.shared.send_modify(|shared| {
                    for (name, _) in self.wanted.shared_variables() {
                        shared.remove(&name);
                    }
                    shared.extend(current.shared_variables());
                });
                self.wanted = current;
                return;
            }
            previous = current;
        }
    }
}

fn finish_start(server: &ServerContext) {
    server.replica.set_ready();
    tracing::info!("replica is ready");
    if server.reader.local().quarantine().is_active() {
        tracing::warn!(
            "the group is in quarantine until the restore is confirmed, and \
             muster restore status lists what is left to do"
        );
    }
    let ignored = &server.config.environment.ignored;
    if !ignored.is_empty() {
        tracing::warn!(
            "ignoring {}: Muster creates no users in Determined, and its listeners are set with \
             --grpc-listen and similar flags",
            ignored.join(", ")
        );
    }
}
