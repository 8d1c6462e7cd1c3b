//! Tests run scripts with one command per line and compare the output of each.
#![cfg(test)]

mod access;
mod audit;
mod auth;
mod auth_commands;
mod clock_reset;
mod company;
mod cost;
mod downtimes;
mod enterprise;
mod fleet;
mod grants;
mod idempotency;
mod identity;
mod incidents;
mod levels;
mod license;
mod license_server_link;
mod log_time;
mod management;
mod monitoring;
mod notifications;
mod orphans;
mod outages;
mod people;
mod pinned_logs;
mod protection;
mod quarantine;
mod random;
mod replica_problems;
mod revocations;
mod sign_ins;
mod silences;
mod snapshot;
mod subjects;
mod totp;
mod years;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::Expect;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    ActivateEnterprise, ActivateLicense, AddCluster, Anonymous, Beat, BeatOutcome,
    BootstrapEnterprise, Caller, Command, ConfigureServer, ConfirmRestore, DeactivateEnterprise,
    DeleteCluster, HeartbeatEnterprise, Internal, JoinLicenseServer, License, LicenseServerTie,
    LicenseState, RecordHeartbeats, Rejection, RemoveLicenseAndClusters, Reply,
    TakeLicenseServerAnswer, UpdateCluster, reply,
};
use muster_pachyderm::auth_v2::{Permission, ResourceType};
use muster_state::{LogTime, State, invariants, level, secret};
use prost::Message as _;
use prost_types::Timestamp;

use self::pinned_logs::Recorder;

/// Runs a script on an empty state and compares the output.
fn check(script: &str, expected: &Expect) {
    let mut replica = ScriptReplica::default();
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let _ = writeln!(output, "{}", replica.run_line(line));
    }
    expected.assert_eq(&output);
}

/// A state and the leader's clock in seconds.
struct ScriptReplica {
    state: State,
    index: u64,
    now: u64,
    recorder: Recorder,
}

impl Default for ScriptReplica {
    fn default() -> ScriptReplica {
        ScriptReplica::at_level(level::NEWEST)
    }
}

impl ScriptReplica {
    fn at_level(level: u32) -> ScriptReplica {
        let mut state = State::default();
        state.raise_level(level);
        ScriptReplica { state, index: 0, now: 0, recorder: Recorder::default() }
    }

    /// Executes one line: words and `key=value` pairs. `at=SECONDS` sets the clock.
    fn run_line(&mut self, line: &str) -> String {
        let line = ScriptLine::parse(line);
        if let Some(at) = line.number("at") {
            self.now = at;
        }
        if line.words.first() == Some(&"show") {
            return self.format_state();
        }
        if line.words.first() == Some(&"restore-state") {
            return self.restore_state(&line);
        }
        if let Some(answer) = self
            .read(&line)
            .or_else(|| self.read_identity(&line))
            .or_else(|| self.read_grants(&line))
        {
            return answer;
        }
        let reply = self.apply(&line.command());
        format_reply(&reply)
    }

    fn apply(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let time = LogTime::from_micros(self.now * 1_000_000);
        self.recorder.command(command, self.index, time);
        let reply = self.state.apply(command, self.index, time);
        assert_eq!(invariants::first_broken(&self.state), None, "{command:?}");
        reply
    }

    fn format_state(&self) -> String {
        let now = LogTime::from_micros(self.now * 1_000_000);
        let mut shown = format!(
            "license={} enterprise={}",
            license_state_name(self.state.license_state(now)),
            license_state_name(self.state.enterprise_state(now)),
        );
        for (id, cluster) in self.state.fleet().iter() {
            let _ = write!(
                shown,
                "\n  {id} at {} for {:?} deployment={:?} version={} auth={} client={:?} created={} heartbeat={}{}",
                cluster.address(),
                cluster.user_address(),
                cluster.deployment_id(),
                cluster.version(),
                cluster.auth_enabled,
                cluster.client_id(),
                cluster.created_at.as_seconds(),
                self.state.fleet().last_heartbeat(cluster).as_seconds(),
                if cluster.enterprise_server { " es" } else { "" },
            );
        }
        shown
    }
}

struct ScriptLine<'a> {
    words: Vec<&'a str>,
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> ScriptLine<'a> {
    fn parse(line: &'a str) -> ScriptLine<'a> {
        let mut words = Vec::new();
        let mut values = BTreeMap::new();
        for part in line.split_whitespace() {
            match part.split_once('=') {
                Some((key, value)) => {
                    values.insert(key, value);
                }
                None => words.push(part),
            }
        }
        ScriptLine { words, values }
    }

    fn text(&self, key: &str) -> String {
        (*self.values.get(key).unwrap_or(&"")).to_owned()
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.values.get(key).map(|value| value.parse().unwrap())
    }

    fn word(&self, position: usize) -> String {
        (*self.words.get(position).unwrap_or(&"")).to_owned()
    }

    fn command(&self) -> Command {
        let kind = match self.words[0] {
            "activate" => Kind::ActivateLicense(ActivateLicense { license: Some(self.license()) }),
            "remove-all" => Kind::RemoveLicenseAndClusters(RemoveLicenseAndClusters {}),
            "add" => Kind::AddCluster(self.registration()),
            "update" => Kind::UpdateCluster(UpdateCluster {
                id: self.word(1),
                address: self.text("address"),
                user_address: self.text("user"),
                cluster_deployment_id: self.text("deployment"),
                secret_digest: self.secret().unwrap_or_default(),
                by_agent: self.words.contains(&"agent"),
            }),
            "delete" => Kind::DeleteCluster(DeleteCluster { id: self.word(1) }),
            "heartbeat" => Kind::RecordHeartbeats(RecordHeartbeats {
                beats: self.words[1..].iter().map(|pair| self.heartbeat(pair)).collect(),
            }),
            "activate-enterprise" => Kind::ActivateEnterprise(ActivateEnterprise {
                license_server: "grpc://localhost:1653".to_owned(),
                beat: Some(self.heartbeat(self.words[1])),
            }),
            "heartbeat-self" => {
                Kind::HeartbeatEnterprise(HeartbeatEnterprise { version: "2.11.6".to_owned() })
            }
            "join" => Kind::JoinLicenseServer(JoinLicenseServer {
                tie: Some(self.license_server_link()),
                license: Some(self.license()),
                secret_sealed: self.text("sealed").into_bytes().into(),
            }),
            "license-response" => Kind::TakeLicenseServerAnswer(TakeLicenseServerAnswer {
                tie: Some(self.license_server_link()),
                license: self.values.contains_key("code").then(|| self.license()),
            }),
            "deactivate-enterprise" => Kind::DeactivateEnterprise(DeactivateEnterprise {}),
            "bootstrap" => Kind::BootstrapEnterprise(BootstrapEnterprise {
                license: Some(self.license()),
                license_server: "grpc://localhost:1653".to_owned(),
                cluster: Some(self.registration()),
                version: "2.11.6".to_owned(),
            }),
            "configure" => Kind::ConfigureServer(ConfigureServer {
                cluster_id: self.text("id"),
                deployment_id: self.text("deployment"),
            }),
            "confirm-restore" => Kind::ConfirmRestore(ConfirmRestore {}),
            "record-calls" => Kind::RecordCalls(self.calls()),
            "configure-audit" => Kind::ConfigureAudit(self.retention()),
            verb => self
                .monitoring_command(verb)
                .or_else(|| self.notification_command(verb))
                .or_else(|| self.identity_command(verb))
                .or_else(|| self.grants_command(verb))
                .or_else(|| self.sign_in_command(verb))
                .or_else(|| self.totp_command(verb))
                .or_else(|| self.management_command(verb))
                .unwrap_or_else(|| self.auth_command(verb)),
        };
        Command {
            caller: Some(self.caller()),
            request_id: self.text("request"),
            planned_request: None,
            context: self.context(),
            kind: Some(kind),
        }
    }

    /// `as=internal`, `as=TOKEN`, or unauthenticated.
    fn caller(&self) -> Caller {
        let who = match self.values.get("as") {
            Some(&"internal") => Who::Internal(Internal::LicenseServer.into()),
            Some(token) => Who::TokenDigest(token_digest(token)),
            None => Who::Anonymous(Anonymous {}),
        };
        Caller { who: Some(who) }
    }

    fn license(&self) -> License {
        License {
            activation_code: self.text("code"),
            expires: self
                .number("expires")
                .map(|seconds| Timestamp { seconds: i64::try_from(seconds).unwrap(), nanos: 0 }),
            max_clusters: self.number("max"),
            grace_days: self.number("grace").map(|days| u32::try_from(days).unwrap()),
            activation_code_sealed: self.text("code-sealed").into(),
            customer: String::new(),
        }
    }

    /// `id/secret` of a registration with another license server.
    fn license_server_link(&self) -> LicenseServerTie {
        let (id, secret) = self.words[1].split_once('/').unwrap();
        LicenseServerTie {
            license_server: "grpc://other:1650".to_owned(),
            id: id.to_owned(),
            secret_digest: digest(id, secret),
        }
    }

    fn registration(&self) -> AddCluster {
        AddCluster {
            id: self.word(1),
            address: self.word(2),
            user_address: self.text("user"),
            cluster_deployment_id: self.text("deployment"),
            enterprise_server: self.words.contains(&"es"),
            secret_digest: self.secret().unwrap_or_default(),
            secret_generated: self.words.contains(&"generated"),
            by_agent: self.words.contains(&"agent"),
        }
    }

    fn secret(&self) -> Option<bytes::Bytes> {
        let secret = self.values.get("secret")?;
        Some(digest(&self.word(1), secret))
    }

    fn heartbeat(&self, pair: &str) -> Beat {
        let (id, secret) = pair.split_once('/').unwrap();
        Beat {
            id: id.to_owned(),
            secret_digest: digest(id, secret),
            version: self.text("version"),
            auth_enabled: self.values.contains_key("auth"),
            client_id: self.text("client"),
            report: self.agent_report().map(Box::new),
            ..Beat::default()
        }
    }
}

fn token_digest(token: &str) -> bytes::Bytes {
    secret::token_digest(token).to_vec().into()
}

fn digest(id: &str, secret: &str) -> bytes::Bytes {
    secret::cluster_secret_digest(id, secret).to_vec().into()
}

fn command(line: &str) -> Command {
    ScriptLine::parse(line).command()
}

fn license_state_name(state: LicenseState) -> &'static str {
    state.as_str_name().strip_prefix("LICENSE_STATE_").unwrap()
}

fn format_reply(reply: &Reply) -> String {
    match reply.kind.as_ref().unwrap() {
        reply::Kind::Rejected(rejection) => format_rejection(rejection),
        reply::Kind::Done(_) => "done".to_owned(),
        reply::Kind::LicenseActivated(it) => {
            format!("activated until={}", it.expires.unwrap().seconds)
        }
        reply::Kind::HeartbeatsRecorded(it) => {
            let outcomes: Vec<_> = it
                .outcomes()
                .map(|outcome| {
                    BeatOutcome::as_str_name(&outcome).strip_prefix("BEAT_OUTCOME_").unwrap()
                })
                .collect();
            let code = it.license.as_ref().map(|license| &license.activation_code);
            format!("{} license={code:?}", outcomes.join(" "))
        }
        reply::Kind::EnterpriseState(it) => license_state_name(it.state()).to_owned(),
        reply::Kind::ServerConfigured(it) => {
            format!("id={:?} deployment={:?}", it.cluster_id, it.deployment_id)
        }
        reply::Kind::TokenIssued(it) => {
            format!("token of {} until={}", it.subject, it.expires_us / 1_000_000)
        }
        reply::Kind::TokensRemoved(it) => {
            format!("removed {}{}", it.number, if it.more { " and more" } else { "" })
        }
        reply::Kind::ClientCreated(it) => format!("created with {:?}", it.secret_sealed),
        reply::Kind::Granted(it) => {
            let person = it.grant.as_ref().unwrap().person.as_ref().unwrap();
            format!("granted {} generation={}", person.email, it.generation)
        }
        reply::Kind::GrantEnded(_) => "ended".to_owned(),
        reply::Kind::SessionsEnded(it) => format!("{} ended", it.number),
        reply::Kind::LockApplied(it) => format!(
            "locked again={} tokens={} refreshes={} sessions={} known={}",
            it.was_locked, it.tokens, it.refresh_tokens, it.sessions, it.is_known
        ),
    }
}

fn format_rejection(rejection: &Rejection) -> String {
    let mut shown = format!(
        "rejected: {}",
        rejection.kind().as_str_name().strip_prefix("REJECTION_KIND_").unwrap()
    );
    if !rejection.subject.is_empty() {
        let _ = write!(shown, " {}", rejection.subject);
    }
    if rejection.limit > 0 {
        let _ = write!(shown, " limit={}", rejection.limit);
    }
    for number in &rejection.permissions {
        let permission = Permission::try_from(*number).unwrap();
        let _ = write!(shown, " needs {}", permission.as_str_name());
    }
    if rejection.resource_type != 0 {
        let kind = ResourceType::try_from(rejection.resource_type).unwrap();
        let _ = write!(shown, " on {} {:?}", kind.as_str_name(), rejection.resource_name);
    }
    if rejection.kind() == muster_log::RejectionKind::LicenseNotActive {
        let _ = write!(shown, " {}", license_state_name(rejection.license_state()));
    }
    shown
}

#[test]
fn command_without_kind_is_rejected() {
    let mut replica = ScriptReplica::default();
    let reply = replica.apply(&Command::default());
    assert_eq!(format_reply(&reply), "rejected: COMMAND_INCOMPLETE");
}

#[test]
fn command_encoding_is_stable() {
    let command = command("add c1 grpc://c1:1650 user=u deployment=d es secret=s request=r1");
    expect_test::expect!["0a020a0012027231a2013e0a026331120e677270633a2f2f63313a313635301a01752201642801322045d6d7023789a442dbd64fc6ea110e855105da7de692f78d05c2c070556c452c"].assert_eq(&hex::encode(command.encode_to_vec()));
}

#[test]
fn d44_time_is_monotonic() {
    let mut replica = ScriptReplica::default();
    replica.run_line("at=50 activate code=a expires=100");
    replica.run_line("at=20 add c1 grpc://c1:1650 secret=s");
    assert_eq!(
        replica.state.fleet().get("c1").unwrap().created_at,
        LogTime::from_micros(50_000_000)
    );
}
