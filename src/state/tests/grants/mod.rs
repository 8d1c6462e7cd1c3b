//! Authorization codes and refresh tokens, and the script commands of the identity provider.

mod signing_keys;
mod user_revocation;

use expect_test::{Expect, expect};
use muster_log::command::Kind;
use muster_log::{
    AccountId, BrowserSession, EndGrant, ForgetGrants, Grant, IssueCode, LeaseRefresh, Person,
    PublishSigningKey, RecordRefusal, RedeemCode, RefreshGrant, SigningKey, TurnSigningKeys,
};
use muster_state::identity::grants;
use muster_state::identity::keys::{KeyRotationStep, KeyUse};
use muster_state::{State, level, limits, secret};

use crate::auth_commands::AUTH_ON;
use crate::{ScriptLine, ScriptReplica, token_digest};

impl ScriptLine<'_> {
    /// The commands for keys, codes and refresh tokens; none for other words.
    pub(super) fn grants_command(&self, verb: &str) -> Option<Kind> {
        let word = self.word(1);
        Some(match verb {
            "key-publish" => Kind::PublishSigningKey(PublishSigningKey {
                current_kid: self.text("after"),
                key: Some(SigningKey {
                    kid: word,
                    modulus: vec![1].into(),
                    exponent: vec![3].into(),
                    private_sealed: vec![9].into(),
                }),
                at_once: self.words.contains(&"at-once"),
                replaces_all: self.words.contains(&"replace-all"),
                for_clusters: self.words.contains(&"clusters"),
            }),
            "key-rotate" => Kind::TurnSigningKeys(TurnSigningKeys {
                current_kid: word,
                next_kid: self.word(2),
                for_clusters: self.words.contains(&"clusters"),
            }),
            "code-issue" => Kind::IssueCode(IssueCode {
                job_run: String::new(),
                id_source: self.text("source"),
                code_digest: token_digest(&word),
                grant: Some(self.grant()),
                redirect_uri: self.text("to"),
                challenge: self.text("pkce"),
                session: self.number("until").map(|until| {
                    let (person, ends_us) = (self.grant().person, until * 1_000_000);
                    Box::new(BrowserSession { person, ends_us, ..BrowserSession::default() })
                }),
                user_code: self.text("device"),
            }),
            "code-redeem" => Kind::RedeemCode(RedeemCode {
                code_digest: token_digest(&word),
                client_id: self.text("client"),
                redirect_uri: self.text("to"),
                challenge: self.text("pkce"),
                attempt: self.text("attempt").into(),
                refresh_seconds: self.number("refresh").unwrap_or(0),
            }),
            "refresh" => Kind::RefreshGrant(RefreshGrant {
                grant_id: grant_id(&word),
                generation: self.number("with").unwrap_or(0),
                client_id: self.text("client"),
                person: self.grant().person.filter(|person| !person.email.is_empty()),
            }),
            "refresh-lease" => Kind::LeaseRefresh(LeaseRefresh {
                grant_id: grant_id(&word),
                generation: self.number("with").unwrap_or(0),
                attempt: self.text("attempt").into(),
                release: self.words.contains(&"release"),
            }),
            "refusal" => Kind::RecordRefusal(RecordRefusal {
                is_heir: false,
                reason: String::new(),
                account: Some(AccountId { connector_id: "ldap".to_owned(), user_id: word.clone() }),
                email: word,
            }),
            "grant-end" => Kind::EndGrant(EndGrant {
                grant_id: grant_id(&word),
                client_id: self.text("client"),
            }),
            "grants-delete-expired" => Kind::ForgetGrants(ForgetGrants::default()),
            _ => return None,
        })
    }

    fn grant(&self) -> Grant {
        let user = self.text("user");
        let by = self.values.get("by").copied().unwrap_or("ldap");
        Grant {
            client_id: self.text("client"),
            connector_id: by.to_owned(),
            person: Some(Person {
                email: user.clone(),
                user_id: self.values.get("uid").map_or(user, |id| (*id).to_owned()),
                ..Person::default()
            }),
            scopes: vec!["openid".to_owned()],
            session_id: self.text("session"),
            ..Grant::default()
        }
    }
}

fn grant_id(code: &str) -> String {
    grants::grant_id_of(&secret::token_digest(code))
}

impl ScriptReplica {
    pub(super) fn read_grants(&self, line: &ScriptLine<'_>) -> Option<String> {
        let identity = self.state.identity();
        Some(match line.words[0] {
            "keys" => {
                let all: Vec<&str> = identity.published_keys().map(|it| it.kid.as_str()).collect();
                let key_use = if line.words.contains(&"clusters") {
                    KeyUse::Clusters
                } else {
                    KeyUse::Applications
                };
                let due = match identity.keys(key_use).due_step(key_use, self.state.time()) {
                    None => "none",
                    Some(KeyRotationStep::Publish) => "publish",
                    Some(KeyRotationStep::Rotate) => "rotate",
                };
                format!("{} due={due}", all.join(" "))
            }
            "grants" => format!(
                "codes={} refreshes={} ended={}",
                identity.codes().len(),
                identity.refresh_tokens().len(),
                identity.revoked_grants().len()
            ),
            _ => return None,
        })
    }
}

/// Runs a script with one client and one connector; then saves and loads the state.
pub(super) fn check(script: &str, expected: &Expect) {
    check_at_level(level::NEWEST, script, expected);
}

pub(super) fn prepared_replica(level: u32) -> ScriptReplica {
    let mut replica = ScriptReplica::at_level(level);
    let prepared =
        "connector-create ldap name=n config=c as=root\n client-create app name=n secret=s as=root";
    for line in
        AUTH_ON.lines().chain(prepared.lines()).map(str::trim).filter(|line| !line.is_empty())
    {
        replica.run_line(line);
    }
    replica
}

pub(super) fn check_at_level(level: u32, script: &str, expected: &Expect) {
    let mut replica = prepared_replica(level);
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let who = if line.contains(" as=") { "" } else { " as=internal" };
        output.push_str(&replica.run_line(&format!("{line}{who}")));
        output.push('\n');
        assert_eq!(muster_state::invariants::first_broken(&replica.state), None, "{line}");
    }
    expected.assert_eq(&output);
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn authorization_codes_are_redeemed_once_within_a_minute() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u pkce=p
         code-issue c1 client=app user=a to=u pkce=p
         code-issue c1 client=app user=b to=u pkce=p
         code-redeem c1 client=other to=u pkce=p attempt=1
         code-redeem c1 client=app to=v pkce=p attempt=1
         code-redeem c1 client=app to=u attempt=1
         code-redeem c1 client=app to=u pkce=p
         code-redeem c2 client=app to=u pkce=p attempt=1
         code-redeem c1 client=app to=u pkce=p attempt=1
         code-redeem c1 client=app to=u pkce=p attempt=1
         code-issue c1 client=app user=a to=u pkce=p
         at=1001 code-issue c3 client=app user=a to=u
         at=1062 code-redeem c3 client=app to=u attempt=1
         grants
         at=1901 grants-delete-expired
         grants
         at=1902 grants-delete-expired
         grants",
        &expect![[r#"
            done
            done
            rejected: GRANT_INVALID login
            rejected: GRANT_INVALID code
            rejected: GRANT_INVALID redirect_uri
            rejected: GRANT_INVALID code_verifier
            rejected: COMMAND_INCOMPLETE attempt
            rejected: GRANT_INVALID code
            granted a generation=0
            granted a generation=0
            rejected: GRANT_INVALID login
            done
            rejected: GRANT_INVALID code
            codes=2 refreshes=0 ended=0
            done
            codes=1 refreshes=0 ended=0
            done
            codes=0 refreshes=0 ended=0
        "#]],
    );
}

#[test]
fn authorization_codes_require_their_client_and_connector() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u
         connector-delete ldap as=root
         code-issue c2 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1
         connector-create ldap name=n config=c as=root
         client-delete app as=root
         code-issue c2 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1
         client-create app name=n secret=s as=root
         code-redeem c1 client=app to=u attempt=1",
        &expect![[r#"
            done
            done
            rejected: GRANT_INVALID login
            rejected: GRANT_INVALID code
            done
            done
            rejected: GRANT_INVALID login
            rejected: GRANT_INVALID code
            created with b"s"
            rejected: GRANT_INVALID code
        "#]],
    );
}

#[test]
fn a_connector_that_the_environment_removes_takes_its_grants_and_sessions_along() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u session=s until=9000
         code-redeem c1 client=app to=u attempt=1 refresh=100
         idp-bootstrap connectors=other name=n config=c
         idp-bootstrap connectors=ldap name=n config=c
         refresh c1 with=1 client=app
         code-issue c2 client=app user=a to=u session=s",
        &expect![[r#"
            done
            granted a generation=1
            done
            done
            rejected: GRANT_INVALID refresh_token
            rejected: GRANT_INVALID session
        "#]],
    );
}

#[test]
fn reusing_a_code_revokes_the_grant() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1 refresh=100
         refresh c1 with=1 client=app user=a
         code-redeem c1 client=app to=u attempt=2
         refresh c1 with=2 client=app user=a
         grants
         at=4601 grants-delete-expired
         grants",
        &expect![[r#"
            done
            granted a generation=1
            granted a generation=2
            ended
            rejected: GRANT_INVALID refresh_token
            codes=1 refreshes=0 ended=1
            done
            codes=0 refreshes=0 ended=0
        "#]],
    );
}

#[test]
fn reusing_a_refresh_token_revokes_the_grant() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1 refresh=3600
         refresh c1 with=1 client=other
         at=1010 refresh c1 with=1 client=app user=b
         at=1020 refresh c1 with=1 client=app
         refresh c1 with=2 client=app
         at=1030 refresh c1 with=1 client=app
         refresh c1 with=3 client=app
         grants",
        &expect![[r#"
            done
            granted a generation=1
            rejected: GRANT_INVALID refresh_token
            granted b generation=2
            granted b generation=2
            granted b generation=3
            ended
            rejected: GRANT_INVALID refresh_token
            codes=1 refreshes=0 ended=1
        "#]],
    );
}

#[test]
fn refresh_tokens_require_their_client_and_connector() {
    // From level 3, a deletion also ends them for good.
    check_at_level(
        2,
        "at=1000 code-issue c1 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1 refresh=3600
         connector-delete ldap
         refresh c1 with=1 client=app
         connector-create ldap name=n config=c
         client-delete app
         refresh c1 with=1 client=app
         client-create app name=n secret=s
         refresh c1 with=1 client=app
         at=4601 refresh c1 with=2 client=app
         grant-end c1 client=other
         grants",
        &expect![[r#"
            done
            granted a generation=1
            done
            rejected: GRANT_INVALID refresh_token
            done
            done
            rejected: GRANT_INVALID refresh_token
            created with b"s"
            granted a generation=2
            rejected: GRANT_INVALID refresh_token
            done
            codes=1 refreshes=0 ended=1
        "#]],
    );
}

#[test]
fn oldest_refresh_token_of_a_user_is_deleted_beyond_the_limit() {
    let mut replica = ScriptReplica::default();
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    replica.run_line("connector-create ldap name=n config=c as=root");
    replica.run_line("client-create app name=n secret=s as=root");
    for number in 0..=limits::REFRESH_TOKENS_PER_USER_MAX {
        let at = 1000 + number;
        replica
            .run_line(&format!("at={at} code-issue c{number} client=app user=a to=u as=internal"));
        replica.run_line(&format!(
            "code-redeem c{number} client=app to=u attempt=1 refresh=99999 as=internal"
        ));
    }
    let refreshes = replica.state.identity().refresh_tokens();
    assert_eq!(refreshes.len(), limits::REFRESH_TOKENS_PER_USER_MAX);
    assert!(refreshes.get(&grant_id("c0"), replica.state.time()).is_none());
    assert!(refreshes.get(&grant_id("c1"), replica.state.time()).is_some());
}

#[test]
fn deleting_the_identity_state_deletes_codes_and_refresh_tokens() {
    check(
        "at=1000 code-issue c1 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1 refresh=100
         code-issue c2 client=app user=a to=u
         grants
         idp-delete as=root
         grants
         refresh c1 client=app with=1
         code-redeem c2 client=app to=u attempt=2",
        &expect![[r#"
            done
            granted a generation=1
            done
            codes=2 refreshes=1 ended=0
            done
            codes=0 refreshes=0 ended=0
            rejected: GRANT_INVALID refresh_token
            rejected: GRANT_INVALID code
        "#]],
    );
}

#[test]
fn reuse_of_codes_and_refresh_tokens_is_audited() {
    let reused = |level, line: &str| {
        let mut replica = ScriptReplica::at_level(level);
        let prepared = [
            "connector-create ldap name=n config=c as=root",
            "client-create app name=n secret=s as=root",
            "at=1000 code-issue c1 client=app user=a to=u as=internal",
            "code-redeem c1 client=app to=u attempt=1 refresh=100 as=internal",
            "refresh c1 with=1 client=app as=internal",
            "refresh c1 with=2 client=app as=internal",
        ];
        for line in AUTH_ON.lines().chain(prepared).map(str::trim).filter(|line| !line.is_empty()) {
            replica.run_line(line);
        }
        assert_eq!(replica.run_line(line), "ended");
        let record = replica.state.audit().iter().next_back().unwrap();
        assert_eq!(record.resource, "client:app");
        format!("{} {} {}", record.principal, record.rpc, record.refusal)
    };
    let code = "code-redeem c1 client=app to=u attempt=2 as=internal";
    let refresh = "refresh c1 with=1 client=app as=internal";
    assert_eq!(reused(1, code), "internal:license-server RedeemCode ");
    assert_eq!(reused(2, code), "user:a RedeemCode REUSED");
    assert_eq!(reused(1, refresh), "internal:license-server RefreshGrant ");
    assert_eq!(reused(2, refresh), "user:a RefreshGrant REUSED");
}

#[test]
fn an_earlier_id_token_does_not_give_a_removed_group_back() {
    for (level, stale) in [(2, ["dev", "ops"].as_slice()), (3, &["dev"])] {
        let mut replica = ScriptReplica::at_level(level);
        for line in AUTH_ON.lines().filter(|line| !line.is_empty()) {
            replica.run_line(line);
        }
        let mut login = |number: u32, line: &str| {
            replica.run_line(&format!("user user:a token=t{number} {line} as=internal"));
            replica.state = State::from_records(replica.state.records()).unwrap();
            replica.state.auth().groups().of("user:a").map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(login(1, "at=10 iat=10 claim=dev,ops"), ["dev", "ops"]);
        assert_eq!(login(2, "at=20 claim=dev"), ["dev"]);
        assert_eq!(login(3, "at=30 iat=10 claim=dev,ops"), stale);
        assert_eq!(login(4, "at=40 iat=35 claim=dev,ops"), ["dev", "ops"]);
    }
}

#[test]
fn one_request_at_a_time_may_refresh_a_grant() {
    check(
        "at=10 code-issue c client=app user=a
         code-redeem c client=app attempt=1 refresh=9000
         refresh-lease c with=1 attempt=first
         refresh-lease c with=1 attempt=second
         refresh-lease c with=1 attempt=first release
         refresh-lease c with=1 attempt=second
         at=1000 refresh-lease c with=1 attempt=third",
        &expect![[r#"
            done
            granted a generation=1
            done
            rejected: GRANT_INVALID refresh_token
            done
            done
            done
        "#]],
    );
}

#[test]
fn a_refused_login_ends_the_browser_session_of_its_account() {
    check(
        "at=10 code-issue c client=app user=a session=s until=9000
         refusal stranger
         code-issue d client=app user=a session=s
         at=20 refusal a
         code-issue e client=app user=a session=s",
        &expect![[r#"
            done
            done
            done
            done
            rejected: GRANT_INVALID account
        "#]],
    );
}
