use expect_test::{Expect, expect};
use muster_log::command::Kind;
use muster_log::{
    BootstrapIdentity, ClientOwner, ConfigureIdentity, Connector, ConnectorRecords, CreateClient,
    CreateConnector, DeleteClient, DeleteConnector, DeleteIdentity, IdentityConfig, OidcClient,
    Record, Texts, UpdateClient, UpdateConnector, record,
};
use muster_state::{State, level, limits};

use super::auth_commands::AUTH_ON;
use super::{ScriptLine, ScriptReplica};

impl ScriptLine<'_> {
    /// The commands for the identity provider's configuration; none for other words.
    pub(super) fn identity_command(&self, verb: &str) -> Option<Kind> {
        let id = self.word(1);
        Some(match verb {
            "idp-config" => {
                Kind::ConfigureIdentity(ConfigureIdentity { config: Some(self.identity_config()) })
            }
            "connector-create" => {
                Kind::CreateConnector(CreateConnector { connector: Some(self.connector()) })
            }
            "connector-update" => {
                Kind::UpdateConnector(UpdateConnector { connector: Some(self.connector()) })
            }
            "connector-delete" => Kind::DeleteConnector(DeleteConnector { id }),
            "client-create" => Kind::CreateClient(CreateClient {
                client: Some(self.client()),
                secret_generated: self.words.contains(&"generated"),
            }),
            "client-update" => Kind::UpdateClient(UpdateClient {
                id,
                name: self.text("name"),
                redirect_uris: self.texts("uris"),
                trusted_peers: self.texts("peers"),
                secret_sealed: self.text("secret").into(),
                ..UpdateClient::default()
            }),
            "client-delete" => Kind::DeleteClient(DeleteClient { id }),
            "idp-delete" => Kind::DeleteIdentity(DeleteIdentity {}),
            "idp-bootstrap" => Kind::BootstrapIdentity(BootstrapIdentity {
                config: self.values.contains_key("issuer").then(|| self.identity_config()),
                connectors: self.values.contains_key("connectors").then(|| ConnectorRecords {
                    connectors: self
                        .list("connectors")
                        .iter()
                        .map(|id| self.connector_with_id(id))
                        .collect(),
                }),
                clients: self
                    .list("clients")
                    .into_iter()
                    .map(|id| OidcClient { name: id.clone(), id, ..self.client() })
                    .map(|client| CreateClient {
                        client: Some(client),
                        secret_generated: self.words.contains(&"generated"),
                    })
                    .collect(),
            }),
            _ => return None,
        })
    }

    fn identity_config(&self) -> IdentityConfig {
        IdentityConfig {
            issuer: self.text("issuer"),
            id_token_expiry: self.text("id-token"),
            rotation_token_expiry: String::new(),
        }
    }

    fn connector(&self) -> Connector {
        Connector { id: self.word(1), name: self.text("name"), ..self.connector_with_id("") }
    }

    fn connector_with_id(&self, id: &str) -> Connector {
        Connector {
            id: id.to_owned(),
            name: id.to_owned(),
            r#type: "oidc".to_owned(),
            version: self.values.get("version").map_or(0, |it| it.parse().unwrap()),
            config_sealed: self.text("config").into(),
        }
    }

    fn client(&self) -> OidcClient {
        OidcClient {
            id: self.word(1),
            name: self.text("name"),
            redirect_uris: self.list("uris"),
            trusted_peers: self.list("peers"),
            secret_sealed: self.text("secret").into(),
            owner: self.values.contains_key("deployment").then(|| ClientOwner {
                deployment_id: self.text("deployment"),
                ..ClientOwner::default()
            }),
            ..OidcClient::default()
        }
    }

    /// `uris=` alone is an empty list.
    fn texts(&self, key: &str) -> Option<Texts> {
        self.values.contains_key(key).then(|| Texts { texts: self.list(key) })
    }
}

impl ScriptReplica {
    pub(super) fn read_identity(&self, line: &ScriptLine<'_>) -> Option<String> {
        let identity = self.state.identity();
        Some(match line.words[0] {
            "idp" => format!("{:?}", identity.config().map(|it| (&it.issuer, &it.id_token_expiry))),
            "connectors" => {
                let all = identity.connectors().iter();
                let all = all.map(|it| {
                    format!("{} {} v{} {:?}", it.id, it.name, it.version, it.config_sealed)
                });
                all.collect::<Vec<_>>().join(", ")
            }
            "clients" => {
                let all = identity.clients().iter();
                let all = all.map(|it| {
                    let OidcClient {
                        id, name, redirect_uris, trusted_peers, secret_sealed, ..
                    } = it;
                    format!("{id} {name} {redirect_uris:?} {trusted_peers:?} {secret_sealed:?}")
                });
                all.collect::<Vec<_>>().join(", ")
            }
            _ => return None,
        })
    }
}

/// Runs a script with auth on; then saves and loads the state.
fn check(script: &str, expected: &Expect) {
    let mut replica = ScriptReplica::default();
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        output.push_str(&replica.run_line(line));
        output.push('\n');
    }
    expected.assert_eq(&output);
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn configuration_is_replaced_as_a_whole() {
    check(
        "idp
         idp-config issuer=http://a/ id-token=1h as=root
         idp
         idp-config issuer=http://b as=root
         idp
         idp-config issuer=http://c",
        &expect![[r#"
            None
            done
            Some(("http://a/", "1h"))
            done
            Some(("http://b", ""))
            rejected: TOKEN_ABSENT
        "#]],
    );
}

#[test]
fn connector_updates_require_the_next_version() {
    check(
        "connector-create a name=A config=c1 as=root
         connector-create a name=B config=c2 as=root
         connector-create b name=B version=7 config=c2 as=root
         connector-update a name=A2 version=2 config=c3 as=root
         connector-update a name=A2 version=1 config=c3 as=root
         connector-update a name=A3 version=1 config=c4 as=root
         connector-update b name=B2 version=8 config=c4 as=root
         connector-update x name=X version=1 config=c4 as=root
         connectors
         connector-delete a as=root
         connector-delete a as=root
         connector-create a name=A config=c5 as=root
         connectors",
        &expect![[r#"
            done
            rejected: IDENTITY_ID_TAKEN a
            done
            rejected: CONNECTOR_VERSION_WRONG
            done
            rejected: CONNECTOR_VERSION_WRONG
            done
            rejected: CONNECTOR_UNKNOWN x
            a A2 v1 b"c3", b B2 v8 b"c4"
            done
            rejected: CONNECTOR_UNKNOWN a
            done
            a A v0 b"c5", b B2 v8 b"c4"
        "#]],
    );
}

#[test]
fn incomplete_connectors_are_rejected() {
    check(
        "connector-create a config=c as=root
         connector-create a name=A as=root
         connector-create name=A config=c as=root
         connectors",
        &expect![[r#"
            rejected: FIELD_EMPTY name
            rejected: COMMAND_INCOMPLETE config
            rejected: FIELD_EMPTY id

        "#]],
    );
}

#[test]
fn client_updates_change_only_the_given_fields() {
    check(
        "client-create a name=A uris=http://a,http://b peers=p secret=s1 as=root
         client-create a name=B secret=s2 as=root
         client-update a name=A2 as=root
         client-update a uris=http://c as=root
         clients
         client-update a peers= secret=s3 as=root
         clients
         client-update x name=X as=root
         client-delete x as=root
         client-delete a as=root
         clients",
        &expect![[r#"
            created with b"s1"
            rejected: IDENTITY_ID_TAKEN a
            done
            done
            a A2 ["http://c"] ["p"] b"s1"
            done
            a A2 ["http://c"] [] b"s3"
            rejected: CLIENT_UNKNOWN x
            rejected: CLIENT_UNKNOWN x
            done

        "#]],
    );
}

#[test]
fn repeated_client_creation_keeps_the_first_secret() {
    check(
        "client-create a generated name=A secret=s1 request=r as=root
         client-create a generated name=A secret=s2 request=r as=root
         client-create a generated name=B secret=s2 request=r as=root
         clients",
        &expect![[r#"
            created with b"s1"
            created with b"s1"
            rejected: REQUEST_ID_TAKEN
            a A [] [] b"s1"
        "#]],
    );
}

#[test]
fn d65_deletion_removes_settings_connectors_and_clients() {
    check(
        "idp-config issuer=http://a as=root
         connector-create a name=A config=c as=root
         client-create a name=A secret=s as=root
         idp-delete
         idp-delete as=root
         idp
         connectors
         clients",
        &expect![[r#"
            done
            done
            created with b"s"
            rejected: TOKEN_ABSENT
            done
            None


        "#]],
    );
}

#[test]
fn d64_bootstrap_is_idempotent() {
    check(
        "client-create mine name=M secret=s as=root
         connector-create old name=old config=c as=root
         idp-bootstrap issuer=http://a connectors=a,b config=c clients=pachd secret=t
         idp-bootstrap issuer=http://a connectors=a,b config=c clients=pachd secret=t as=internal
         connectors
         idp-bootstrap issuer=http://a connectors=a,b config=c clients=pachd secret=t as=internal
         connectors
         idp-bootstrap connectors=b config=d as=internal
         connectors
         clients
         idp
         idp-bootstrap connectors=b,b config=d as=internal
         idp-bootstrap connectors=x issuer=http://z as=internal
         idp
         idp-bootstrap connectors= as=internal
         connectors",
        &expect![[r#"
            created with b"s"
            done
            rejected: INTERNAL_ONLY
            done
            a a v0 b"c", b b v0 b"c"
            done
            a a v0 b"c", b b v0 b"c"
            done
            b b v1 b"d"
            mine M [] [] b"s", pachd pachd [] [] b"t"
            Some(("http://a", ""))
            rejected: IDENTITY_ID_TAKEN b
            rejected: COMMAND_INCOMPLETE config
            Some(("http://a", ""))
            done

        "#]],
    );
}

#[test]
fn first_generated_client_secret_is_kept() {
    check(
        "idp-bootstrap clients=a generated secret=s1 as=internal
         idp-bootstrap clients=a,b generated secret=s2 uris=http://a as=internal
         clients
         idp-bootstrap clients=a secret=s3 as=internal
         clients",
        &expect![[r#"
            done
            done
            a a ["http://a"] [] b"s1", b b ["http://a"] [] b"s2"
            done
            a a [] [] b"s3", b b ["http://a"] [] b"s2"
        "#]],
    );
}

#[test]
fn connectors_and_client_size_are_limited() {
    let mut replica = ScriptReplica::default();
    replica.run_line("activate code=a expires=1000");
    replica.run_line("add localhost grpc://localhost:1653 es secret=s");
    replica.run_line("activate-enterprise localhost/s");
    replica.run_line("auth-on root");
    for number in 0..limits::CONNECTORS_MAX {
        assert_eq!(
            replica.run_line(&format!("connector-create c{number} name=C config=c as=root")),
            "done"
        );
    }
    let one_more = replica.run_line("connector-create more name=C config=c as=root");
    assert_eq!(one_more, "rejected: TOO_MANY connectors limit=100");
    let uris = vec!["x".repeat(limits::TEXT_BYTES_MAX); 16].join(",");
    let refused = replica.run_line(&format!("client-create a name=A secret=s uris={uris} as=root"));
    assert_eq!(refused, "rejected: FIELD_TOO_LONG client limit=65536");
}

#[test]
fn records_out_of_order_are_rejected() {
    let mut replica = ScriptReplica::default();
    replica.run_line("idp-bootstrap connectors=a,b config=c clients=a,b secret=s as=internal");
    let mut turned: Vec<Record> = replica.state.records().collect();
    for record in &mut turned {
        if let Some(record::Kind::Clients(records)) = &mut record.kind {
            records.clients.reverse();
        }
    }
    let wrong = State::from_records(turned).unwrap_err();
    assert_eq!(wrong.to_string(), "the clients of the stored state are not in order");
}

/// Whether a request gets the secret of the client that `first` created, after the lines `between`.
fn is_repeated(level: u32, first: &str, between: &str, second: &str) -> bool {
    let mut replica = ScriptReplica::at_level(level);
    let create =
        |line, secret| format!("client-create {line} generated name=N secret={secret} as=internal");
    let setup =
        "connector-create c name=C config=c as=internal\nadd one x secret=s deployment=d1 as=root";
    let script = [AUTH_ON, setup, &create(first, "first"), between].join("\n");
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let reply = replica.run_line(line);
        assert!(!reply.starts_with("rejected"), "{line}: {reply}");
    }
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    replica.state = loaded;
    let reply = replica.run_line(&create(second, "second"));
    let is_repeated = reply == "created with b\"first\"";
    assert!(is_repeated || reply.starts_with("rejected: IDENTITY_ID_TAKEN"), "{reply}");
    is_repeated
}

#[test]
fn only_interrupted_activations_get_the_secret_of_an_existing_client() {
    let own_login = "auth-config issuer=i client=a as=root";
    let login = "code-issue c1 client=a by=c user=u to=u as=internal";
    let heartbeat = "heartbeat one/s client=a";
    let peer = "client-update a peers=console as=root";
    let released = [heartbeat, login, peer, "heartbeat one/s"].join("\n");
    let by_agent = [heartbeat, "heartbeat one/s every=60"].join("\n");
    let added_again =
        [heartbeat, "at=5 delete one as=root", "add one x secret=s as=root"].join("\n");
    // The requests, what happens between them, and the results at level 2 and later.
    let table = [
        ("a", "", "a", true, true),
        ("a", "", "a uris=other", false, false),
        ("a", "", "a peers=other", false, false),
        ("a", "", "a at=86399", true, true),
        ("a", "", "a at=86401", true, false),
        ("a", "client-create a generated name=N secret=x at=9 as=root", "a at=86401", true, false),
        ("pachd", "", "pachd at=299", true, true),
        ("pachd", "", "pachd at=301", true, false),
        ("a", own_login, "a", true, false),
        ("a", login, "a", true, false),
        ("a", heartbeat, "a", true, false),
        ("a", "heartbeat one/wrong client=a", "a", true, true),
        ("a", &by_agent, "a", true, false),
        ("a", peer, "a", false, true),
        ("a", &released, "a", false, true),
        ("a", &added_again, "a", true, false),
    ];
    for (first, between, second, old, new) in table {
        let results = [2, level::NEWEST].map(|level| is_repeated(level, first, between, second));
        assert_eq!(results, [old, new], "{first}; {between}; {second}");
    }
    for (first, between, second, expected) in [
        ("a deployment=d1", login, "a deployment=d1 uris=other at=900000", true),
        ("a deployment=d1", "", "a deployment=d2", false),
        ("a deployment=d1", "", "a", false),
        ("a deployment=d1", own_login, "a deployment=d1", false),
        ("a", heartbeat, "a deployment=d1", true),
        ("a", heartbeat, "a deployment=d2", false),
    ] {
        let result = is_repeated(level::NEWEST, first, between, second);
        assert_eq!(result, expected, "{first}; {between}; {second}");
    }
}

#[test]
fn the_own_login_follows_the_issuer_of_its_provider() {
    for (level, issuer, localhost_issuer, expected) in [
        (level::NEWEST, "old", true, "new"),
        (level::NEWEST, "other", true, "other"),
        (level::NEWEST, "old", false, "old"),
        (2, "old", true, "old"),
    ] {
        let mut replica = ScriptReplica::at_level(level);
        for line in AUTH_ON.lines().filter(|line| !line.is_empty()) {
            replica.run_line(line);
        }
        replica.run_line("idp-config issuer=old as=root");
        let mut command = super::command(&format!("auth-config issuer={issuer} as=root"));
        let Some(Kind::ConfigureAuth(it)) = &mut command.kind else { panic!("{command:?}") };
        it.configuration.as_mut().unwrap().localhost_issuer = localhost_issuer;
        replica.apply(&command);
        assert_eq!(replica.run_line("idp-config issuer=new as=root"), "done");
        assert_eq!(replica.state.auth().configuration().unwrap().issuer, expected);
    }
}
