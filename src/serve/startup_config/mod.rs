//! Applies the part of a replica's configuration that the whole group stores: at the start, and
//! when a file of `--variable-file` changes.
//!
//! What one replica writes reaches all, so a rolling restart alone would protect nothing. A replica
//! therefore plans first. With an error it writes nothing, and reports a problem. And it writes only
//! the values that most voters have, unless the group is new.

mod identity;
mod peer_address;
mod plan;
mod retry;
mod write;

use std::collections::BTreeMap;
use std::time::Duration;

use muster_actors::backup::BackUpSoon;
use muster_actors::context::ServerContext;
use muster_base::license::TrustRoots;
use muster_base::runtime::supervisor;
use muster_config::{Config, PachydermEnvironment, Secret, Settings};
use muster_replica::health::{
    Check, Declared, ExpectedAuth, HealthProblem, ProblemKind, ServingMode, SharedSettings, Votes,
};
use muster_state::State;
use muster_state::fleet::OWN_ID;
use muster_state::secret::token_digest;
use tokio::sync::watch;
use tokio::time::Instant;

use self::identity::{SetupContext, misspelled_key};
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
    /// The digests of what this process has written, for as long as most voters share them.
    written: BTreeMap<Declared, u32>,
    /// The root token that this process has written.
    handled_root_token: Option<Secret>,
    /// Whether the variables of this process have been without an error once.
    was_accepted: bool,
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
            written: BTreeMap::new(),
            handled_root_token: None,
            was_accepted: false,
            has_root_token_changed: false,
        }
    }

    pub(super) async fn run(self) {
        tokio::join!(
            peer_address::update_peer_address(self.server),
            Box::pin(self.apply_and_follow())
        );
    }

    async fn apply_and_follow(mut self) -> ! {
        Box::pin(self.set_up_new_group()).await;

        let mut has_started = false;
        loop {
            let votes = self.server.votes();
            let state = self.current_state().await;
            let plan = self.plan(&state, &self.wanted);
            if !plan.errors.is_empty() {
                self.report(&plan);
            }

            let is_new = is_new_group(&state);
            if plan.may_write {
                write::settings(self.server, |name| is_new || votes.most_share(name)).await;
            }
            if !has_started {
                finish_start(self.server);
                has_started = true;
            }

            let mut due = self.due(&state, &votes);
            if !plan.may_write {
                // A leaked token must end even while another file has an error.
                let root_token = if self.was_accepted { due.root_token } else { None };
                due = PachydermEnvironment { root_token, ..PachydermEnvironment::default() };
            }
            let rejected = write::environment(self.server, &due).await;
            if rejected.is_empty() && due.root_token.is_some() {
                self.handled_root_token.clone_from(&due.root_token);
            }

            let is_done = plan.errors.is_empty() && rejected.is_empty();
            if is_done {
                self.written.extend(due.declared());
                self.was_accepted = true;
                self.server.replica.report(Check::Configuration, None);
            } else if plan.errors.is_empty() {
                self.report_rejection(&rejected);
            }
            self.wait_for_next_attempt(&votes, is_done).await;
        }
    }

    /// A replaced host brings the files of the first day, which must not undo a later change. A mistake
    /// in them could not be corrected afterwards, so the group waits until there is none.
    async fn set_up_new_group(&mut self) {
        let Some(mut setup) = self.server.config.setup.clone() else { return };
        let mut reported = Vec::new();
        loop {
            let state = self.current_state().await;
            if !is_new_group(&state) {
                return;
            }

            let mistyped = setup.identity.connectors.iter().flatten().flatten();
            let context =
                SetupContext { options: &self.server.connectors, key: self.server.data_key() };
            let mistyped: Vec<_> = mistyped.filter_map(|it| misspelled_key(it, &context)).collect();
            let first = self.wanted.clone().or(setup);
            let mut plan = self.plan(&state, &first);
            plan.errors.extend(mistyped);
            if plan.errors.is_empty() {
                write::environment(self.server, &first).await;
                // The first scheduled backup may have been written before there was anything to keep.
                self.server.backup.notify(BackUpSoon);
                return;
            }
            if plan.errors != reported {
                self.report(&plan);
                reported = plan.errors;
            }

            tokio::time::sleep(FILE_POLL_INTERVAL).await;
            let current = self.read_files().await;
            self.set_wanted(current);
            let settings = self.settings.clone();
            let read = supervisor::blocking(move || PachydermEnvironment::read_setup(&settings));
            setup = read.await.unwrap_or_default();
        }
    }

    /// The variables that this process has yet to write, and may write now.
    fn due(&mut self, state: &State, votes: &Votes) -> PachydermEnvironment {
        let mut due = self.wanted.clone();
        for (thing, digest) in self.wanted.declared() {
            if !is_new_group(state) && !votes.most_share(&thing.key()) {
                self.written.remove(&thing);
                due.unset(&thing);
            } else if self.written.get(&thing) == Some(&digest) {
                due.unset(&thing);
            }
        }

        due.activates_with_license = self.awaits_activation() || is_new_group(state);
        due.activates_with_license &= self.wanted.activates_with_license;
        due.root_token = self.due_root_token(state, votes);
        due
    }

    /// A new token needs no majority, so that a leaked one ends at once. But a replica that still has a
    /// replaced token must not bring that back.
    fn due_root_token(&mut self, state: &State, votes: &Votes) -> Option<Secret> {
        let token = self.wanted.root_token.clone()?;
        if self.handled_root_token.as_ref() == Some(&token) && !self.awaits_activation() {
            return None;
        }
        if self.has_root_token_changed {
            return Some(token);
        }

        let is_in_file = self.settings.has_file_for("AUTH_ROOT_TOKEN");
        if !is_in_file && !self.wanted.activates_auth {
            // As in Pachyderm, a variable replaces the root token only with `ACTIVATE_AUTH`.
            return (!state.auth().is_on() && !self.server.replica.has_seen_auth())
                .then_some(token);
        }
        // A rollback has ended when no voter can have the other token any more.
        let is_replaced = state.auth().tokens().is_revoked(&token_digest(token.expose()));
        if !is_replaced || votes.all_share(&Declared::RootToken.key()) {
            return Some(token);
        }
        if is_in_file {
            tracing::warn!(
                "ignoring the root token in the file, which was replaced: write the current root \
                 token, or a new one, to that file"
            );
        }
        None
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

    fn plan(&self, state: &State, wanted: &PachydermEnvironment) -> Plan {
        Planner { server: self.server, trust_roots: &self.trust_roots, state, wanted }.plan()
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
        let kind = if self.was_accepted {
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

    fn report_rejection(&self, rejected: &[&str]) {
        let text = format!(
            "the group has rejected {} from the environment: see the replica's log",
            rejected.join(" and ")
        );
        self.server.replica.report(
            Check::Configuration,
            [HealthProblem::new(ProblemKind::ConfigurationPending, text)],
        );
    }

    /// Returns when the files or the voters' settings have changed, or when it is time to repeat a
    /// failed attempt.
    async fn wait_for_next_attempt(&mut self, votes: &Votes, is_done: bool) {
        let retry_at = Instant::now() + RETRY_INTERVAL;
        let mut previous = self.wanted.clone();
        let was_closed = self.is_closed();
        while is_done || Instant::now() < retry_at {
            tokio::time::sleep(FILE_POLL_INTERVAL).await;
            // A person has brought the license that auth was waiting for.
            let has_license =
                (self.is_closed() && !was_closed) || (is_done && self.awaits_activation());
            if has_license || self.server.votes() != *votes {
                return;
            }
            if !self.settings.has_variable_files() {
                continue;
            }

            // A file may be half written, so a change counts when it is read twice.
            let current = self.read_files().await;
            if current != self.wanted && current == previous {
                self.set_wanted(current);
                return;
            }
            previous = current;
        }
    }

    async fn read_files(&mut self) -> PachydermEnvironment {
        let settings = self.settings.clone();
        self.settings = supervisor::blocking(move || settings.with_current_files()).await;
        PachydermEnvironment::read(&self.settings)
    }

    fn set_wanted(&mut self, current: PachydermEnvironment) {
        if self.wanted.root_token.is_some() && current.root_token != self.wanted.root_token {
            self.has_root_token_changed = true;
        }
        // It is written with the license, but the replicas do not compare it.
        if current.enterprise_secret != self.wanted.enterprise_secret {
            self.written.remove(&Declared::License);
        }
        self.shared.send_modify(|shared| {
            for thing in self.wanted.declared().keys() {
                shared.remove(&thing.key());
            }
            shared.extend(current.declared().iter().map(|(thing, digest)| (thing.key(), *digest)));
        });
        self.wanted = current;
    }
}

/// Whether the group has nothing that a setting could destroy. A set-up writes the login last, and the
/// server's ID only follows it, so an interrupted one is repeated.
fn is_new_group(state: &State) -> bool {
    let has_clusters = state.fleet().iter().any(|(id, _)| id != OWN_ID);
    let is_unused = state.licensing().record().is_none()
        && !state.auth().is_on()
        && state.identity().config().is_none()
        && state.identity().connectors().iter().next().is_none();
    !has_clusters
        && state.auth().configuration().is_none()
        && (is_unused || state.server().cluster_id.is_empty())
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
