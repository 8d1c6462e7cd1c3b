//! Random command sequences, generated from seeds: the invariants hold and replicas agree.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Command, Reply, reply};
use muster_state::auth::principal::ROOT;
use muster_state::{LogTime, State, level};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{ScriptReplica, command};

const SEEDS: u64 = 20;
const LINES: usize = 600;

/// A random script line. There are few IDs, secrets and names, so that commands affect the same
/// ones.
fn random_line(rng: &mut StdRng) -> String {
    let id = format!("c{}", rng.random_range(0..6));
    let secret = format!("s{}", rng.random_range(0..3));
    let expires = rng.random_range(0..4_000);
    let max = rng.random_range(0..8);
    let request = match rng.random_range(0..3) {
        0 => format!("request=r{}", rng.random_range(0..9)),
        _ => String::new(),
    };
    let verbs = [
        format!("activate code=k{expires} expires={expires} {request}"),
        format!("activate code=k expires=4000 max={max} {request}"),
        format!("add {id} grpc://{id}:1650 secret={secret} {request}"),
        format!("add {id} grpc://{id}:1650 generated secret={secret} {request}"),
        format!("add {id} {request}"),
        format!("add localhost grpc://localhost:1653 es generated secret={secret} {request}"),
        format!("update {id} secret={secret} address=x {request}"),
        format!("update {id} {request}"),
        format!("delete {id} {request}"),
        format!("heartbeat {id}/{secret} c1/s1 c2/s0 version={max}"),
        format!("heartbeat {id}/{secret}"),
        format!("activate-enterprise {id}/{secret} {request}"),
        format!("heartbeat-self {request}"),
        format!("join {id}/{secret} sealed=x code=k expires={expires} {request}"),
        format!("license-response {id}/{secret} code=k expires={expires}"),
        format!("license-response {id}/{secret}"),
        format!("bootstrap {id} grpc://x code=k expires={expires} secret={secret} as=internal"),
        format!("configure id={id} deployment={secret} as=internal"),
        format!("record-calls {id} by=t{max} refusal={secret} peer=h{max}:{expires} as=internal"),
        format!("configure-audit records={} as=internal", 20 * (max + 1)),
    ];
    match rng.random_range(0..64) {
        2..30 => random_auth_line(rng),
        60.. => random_identity_line(rng),
        0 => format!("remove-all {request}"),
        1 => format!("deactivate-enterprise {request}"),
        _ => {
            let line = verbs.choose(rng).unwrap();
            if line.contains(" as=") { line.clone() } else { format!("{line} as=t0") }
        }
    }
}

fn random_auth_line(rng: &mut StdRng) -> String {
    let token = format!("t{}", rng.random_range(0..6));
    let other = format!("t{}", rng.random_range(0..6));
    let name = ["robot:a", "robot:b", "user:a", "pach:root"].choose(rng).unwrap();
    let role = ["clusterAdmin", "debugger", "repoOwner", ""].choose(rng).unwrap();
    let number = rng.random_range(0..2_000);
    let verbs = [
        "auth-on t0".to_owned(),
        "auth-on t0 generated".to_owned(),
        format!("robot a token={token} ttl={}", number % 50),
        format!("user user:a token={token} ttl={number} claim=g{}", number % 3),
        format!("user user:a token={token} ttl={number} login=l"),
        format!("revoke {token}"),
        format!("revoke-of {name} once={}", number % 3),
        format!("delete-revoked max={}", number % 3),
        format!("delete-expired max={}", number % 3),
        format!("restore {name} token={token} expires={number}"),
        format!("rotate {token} once={}", number % 2),
        format!("bind {name} {role}"),
        format!("bind group:g1 {role}"),
        format!("bind {name} {role} project=p"),
        "create project=p".to_owned(),
        format!("groups {name} g1 group:g{}", number % 3),
        format!("members g{} add={name},user:b remove=user:b", number % 3),
        "login-start l".to_owned(),
        "logins-delete-expired".to_owned(),
        format!("login-finish l {}", if number % 2 == 0 { "user:a" } else { "" }),
    ];
    let caller = match rng.random_range(0..3) {
        0 => "internal",
        1 => "t0",
        _ => other.as_str(),
    };
    match rng.random_range(0..40) {
        0 => "auth-off as=internal".to_owned(),
        _ => format!("{} as={caller}", verbs.choose(rng).unwrap()),
    }
}

fn random_identity_line(rng: &mut StdRng) -> String {
    let id = format!("i{}", rng.random_range(0..4));
    let number = rng.random_range(0..4);
    let verbs = [
        format!("idp-config issuer=http://{id}"),
        format!("connector-create {id} name=n version={number} config=c{number}"),
        format!("connector-update {id} name=n version={number} config=c{number}"),
        format!("connector-delete {id}"),
        format!("client-create {id} generated name=n secret=s{number} request=r{number}"),
        format!("client-update {id} uris=u{number}"),
        format!("client-delete {id}"),
        format!("idp-bootstrap connectors={id},x config=c clients={id} secret=s{number}"),
        "idp-delete".to_owned(),
        format!("key-publish {id} after={}", ["", "i0", "i1"].choose(rng).unwrap()),
        format!("key-publish {id} after=i{number} at-once"),
        format!("key-publish {id} replace-all"),
        format!("key-rotate i{number} {id}"),
        format!("code-issue c{number} client={id} by={id} user=u{number} to=u"),
        format!("code-redeem c{number} client={id} to=u attempt={number} refresh=50"),
        format!("refresh c{number} with={number} client={id}"),
        format!("grant-end c{number} client={id}"),
        "grants-delete-expired".to_owned(),
    ];
    format!("{} as={}", verbs.choose(rng).unwrap(), ["t0", "internal"].choose(rng).unwrap())
}

fn random_script(seed: u64) -> Vec<(u64, Command)> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut now = 0;
    (0..LINES)
        .map(|_| {
            now += rng.random_range(0..20);
            (now, command(&random_line(&mut rng)))
        })
        .collect()
}

/// [`ScriptReplica::apply`] checks the invariants after each command.
fn apply_all(replica: &mut ScriptReplica, script: &[(u64, Command)]) {
    for (now, command) in script {
        replica.now = *now;
        replica.apply(command);
    }
}

#[test]
fn invariants_hold_after_any_commands() {
    for seed in 0..SEEDS {
        apply_all(&mut ScriptReplica::default(), &random_script(seed));
    }
}

#[test]
fn replicas_agree_with_and_without_snapshots() {
    for seed in 0..SEEDS {
        let script = random_script(seed);
        let mut continuous = ScriptReplica::default();
        apply_all(&mut continuous, &script);

        let mut rng = StdRng::seed_from_u64(!seed);
        let mut restarted = ScriptReplica::default();
        let mut rest = script.as_slice();
        while !rest.is_empty() {
            let (batch, after) = rest.split_at(rng.random_range(1..=rest.len().min(50)));
            apply_all(&mut restarted, batch);
            // The clone exists while the next batch is applied, as when a snapshot is written.
            let clone = restarted.state.clone();
            restarted.state = State::from_records(clone.records()).unwrap();
            rest = after;
        }
        assert_eq!(continuous.state.digest(), restarted.state.digest(), "seed {seed}");
    }
}

#[test]
fn each_command_has_an_audit_record_at_the_old_level() {
    for seed in 0..SEEDS {
        let mut replica = ScriptReplica::at_level(level::OLDEST);
        let mut before = 0;
        for (now, command) in random_script(seed) {
            replica.now = now;
            let reply = replica.apply(&command);
            let audit = replica.state.audit();
            let of_this = audit.iter().rev().take_while(|it| it.index == replica.index);
            let done = of_this.filter(|it| it.refusal.is_empty() && it.rpc == "DeleteCluster");
            let expected = matches!(command.kind, Some(Kind::DeleteCluster(_)))
                && matches!(reply.kind, Some(reply::Kind::Done(_)))
                && audit.last().sequence > before;
            assert_eq!(done.count(), usize::from(expected), "seed {seed}: {command:?}");
            before = audit.last().sequence;
        }
        let audit = replica.state.audit();
        assert_eq!(super::audit::verified(&replica.state), Ok(audit.last()), "seed {seed}");
        assert!(audit.last().sequence > 100, "seed {seed}");
    }
}

#[test]
fn each_effective_command_has_an_audit_record() {
    for seed in 0..SEEDS {
        let mut replica = ScriptReplica::default();
        for (now, command) in random_script(seed) {
            replica.now = now;
            let before = replica.state.fleet().len();
            replica.apply(&command);
            let has_effect = matches!(command.kind, Some(Kind::DeleteCluster(_)))
                && replica.state.fleet().len() < before;
            let mut of_this =
                replica.state.audit().iter().rev().take_while(|it| it.index == replica.index);
            let is_recorded = of_this.any(|it| it.refusal.is_empty() && it.rpc == "DeleteCluster");
            assert!(is_recorded || !has_effect, "seed {seed}: {command:?}");
        }
        let last = replica.state.audit().last();
        assert_eq!(super::audit::verified(&replica.state), Ok(last), "seed {seed}");
    }
}

#[test]
fn clones_do_not_change() {
    let script = random_script(7);
    let (before, after) = script.split_at(LINES / 2);
    let mut replica = ScriptReplica::default();
    apply_all(&mut replica, before);
    let clone = replica.state.clone();
    let digest = clone.digest();
    apply_all(&mut replica, after);
    assert_eq!(clone.digest(), digest);
    assert_ne!(replica.state.digest(), digest);
}

#[test]
fn heartbeats_can_be_batched() {
    let mut batched = ScriptReplica::default();
    let mut separate = ScriptReplica::default();
    for replica in [&mut batched, &mut separate] {
        replica.run_line("activate code=a expires=100");
        replica.run_line("add c1 grpc://c1:1650 secret=s");
        replica.run_line("add c2 grpc://c2:1650 secret=s");
    }
    batched.run_line("at=9 heartbeat c1/s c2/s c1/x version=2");
    for line in
        ["at=9 heartbeat c1/s version=2", "heartbeat c2/s version=2", "heartbeat c1/x version=2"]
    {
        separate.run_line(line);
    }
    let fleet = |replica: &ScriptReplica| -> Vec<_> {
        let clusters = replica.state.fleet().iter();
        clusters.map(|(id, it)| (id.to_owned(), it.clone())).collect()
    };
    assert_eq!(fleet(&batched), fleet(&separate));
}

#[test]
fn many_random_commands_succeed() {
    let mut replica = ScriptReplica::default();
    let mut done = 0;
    for (now, command) in random_script(3) {
        replica.now = now;
        let is_heartbeat = matches!(command.kind, Some(Kind::RecordHeartbeats(_)));
        if !super::format_reply(&replica.apply(&command)).starts_with("rejected:") && !is_heartbeat
        {
            done += 1;
        }
    }
    assert!(done > LINES / 4, "{done}");
}

/// The valid tokens according to the replies: subject and expiry in microseconds, 0 = never.
#[derive(Default)]
struct ExpectedTokens {
    valid: BTreeMap<Bytes, (String, u64)>,
}

impl ExpectedTokens {
    fn update(&mut self, command: &Command, reply: &Reply) {
        let reply = reply.kind.as_ref().unwrap();
        match (command.kind.as_ref().unwrap(), reply) {
            (_, reply::Kind::Rejected(_)) => {}
            (Kind::ActivateAuth(it), _) => self.add(&it.root_token_digest, ROOT, 0),
            (Kind::DeactivateAuth(_), _) => self.valid.clear(),
            (Kind::IssueRobotToken(it), reply::Kind::TokenIssued(issued)) => {
                self.add(&it.token_digest, &issued.subject, issued.expires_us);
            }
            (Kind::IssueUserToken(it), reply::Kind::TokenIssued(issued)) => {
                self.add(&it.token_digest, &issued.subject, issued.expires_us);
            }
            (Kind::RestoreToken(it), _) => {
                self.add(&it.token_digest, &it.subject, it.expires_us);
            }
            (Kind::RevokeToken(it), _) => {
                self.valid.remove(&it.token_digest);
            }
            (Kind::RevokeTokensOf(it), _) => {
                self.valid.retain(|_, (subject, _)| *subject != it.subject);
            }
            (Kind::RotateRootToken(it), _) => {
                self.valid.retain(|_, (subject, _)| subject != ROOT);
                self.add(&it.token_digest, ROOT, 0);
            }
            _ => {}
        }
    }

    fn add(&mut self, digest: &Bytes, subject: &str, expires_us: u64) {
        self.valid.insert(digest.clone(), (subject.to_owned(), expires_us));
    }
}

#[test]
fn revoked_and_expired_tokens_stay_invalid() {
    let mut valid = 0;
    for seed in 0..SEEDS {
        let mut replica = ScriptReplica::default();
        let mut expected = ExpectedTokens::default();
        for (now, command) in random_script(seed) {
            replica.now = now;
            let reply = replica.apply(&command);
            expected.update(&command, &reply);
            for token in ["t0", "t1", "t2", "t3", "t4", "t5"] {
                let digest = super::token_digest(token);
                let caller = Caller { who: Some(Who::TokenDigest(digest.clone())) };
                let now = LogTime::from_seconds(now);
                if let Ok(token) = replica.state.authenticate(Some(&caller), now) {
                    let (subject, expires) = &expected.valid[&digest];
                    assert_eq!(token.subject.as_ref(), subject, "seed {seed}: {command:?}");
                    assert!(
                        *expires == 0 || now.as_micros() <= *expires,
                        "seed {seed}: {command:?}"
                    );
                    valid += 1;
                }
            }
        }
    }
    assert!(valid > 1_000, "{valid}");
}
