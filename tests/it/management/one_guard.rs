//! Each change that locks people out goes through each writer, and must have the same outcome: the writer names
//! the danger, changes nothing without consent, and makes the change with it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use muster_state::rpcs::RPCS;
use serde_json::{Value, json};

use super::administrator::Administrator;
use crate::api::console_forms::Visitor;
use crate::api::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, use_token};
use crate::support::cli::Cli;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::ports;
use crate::support::provider::{MOCK_EMAIL, authorization_query, create_connector, sign_in};
use crate::support::test_pachd::TestPachd;

#[derive(Clone, Copy, Debug)]
enum Writer {
    Apply,
    /// Its source file, its arguments, and the flag that gives consent. `entry.json` has the changed entry.
    Command(&'static str, &'static str, &'static str),
    /// Its source file, its path, and its fields.
    Form(&'static str, &'static str, &'static str),
}

struct Danger {
    sentence: &'static str,
    section: &'static str,
    name: &'static str,
    /// Changes the entry as `muster export` prints it. `null` deletes it.
    edit: fn(&mut Value),
    /// The same change for the JSON API.
    step: fn(&Value) -> Value,
    writers: &'static [Writer],
}

const BINDINGS: &str = "cli/pachctl/auth/bindings.rs";
const ROLES_FORM: &str = "web/console/pages/access.rs";
const CLIENTS: &str = "cli/pachctl/idp/clients.rs";
const CONNECTORS: &str = "cli/connector/stored.rs";
const CONNECTOR_UPDATES: &[Writer] = &[
    Writer::Apply,
    Writer::Command(CONNECTORS, "connector update --config entry.json", "--force"),
    Writer::Command(CONNECTORS, "idp update-connector --config entry.json", "--force"),
];

fn delete(entry: &mut Value) {
    *entry = Value::Null;
}

fn connector_update(entry: &Value) -> Value {
    json!({"updateConnector": {"id": entry["id"], "config": entry["config"].to_string()}})
}

const LAST_ADMINISTRATORS_ROLE: Danger = Danger {
    sentence: "No person can administer Muster any more",
    section: "role_bindings",
    name: "user:kilgore@kilgore.trout",
    edit: delete,
    step: |_| json!({"setRoles": {"principal": "user:kilgore@kilgore.trout"}}),
    writers: &[
        Writer::Apply,
        Writer::Command(BINDINGS, "auth set enterprise none user:kilgore@kilgore.trout", "--force"),
        Writer::Form(ROLES_FORM, "/access/roles", "principal=user:kilgore@kilgore.trout&roles=%2C"),
    ],
};

const OWN_ROLE: Danger = Danger {
    sentence: "lose clusterAdmin at Muster",
    section: "role_bindings",
    name: "robot:ci",
    edit: delete,
    step: |_| json!({"setRoles": {"principal": "robot:ci"}}),
    writers: &[
        Writer::Apply,
        Writer::Command(BINDINGS, "auth set enterprise none robot:ci", "--force"),
        Writer::Form(ROLES_FORM, "/access/roles", "principal=robot:ci&roles=%2C"),
    ],
};

const MISTYPED_DOMAIN: Danger = Danger {
    sentence: "No person can administer Muster any more",
    section: "connectors",
    name: "test",
    edit: |entry| entry["config"]["allowedEmailDomains"] = json!(["kilgore.trot"]),
    step: connector_update,
    writers: CONNECTOR_UPDATES,
};

const CLOSED_CONNECTOR: Danger =
    Danger { sentence: "than at the connector test lose their access", ..MISTYPED_DOMAIN };

const FAILING_CONNECTOR: Danger = Danger {
    sentence: "The connector company works now, but would fail",
    section: "connectors",
    name: "company",
    edit: |entry| entry["config"]["issuer"] = json!("http://127.0.0.1:1"),
    step: connector_update,
    writers: CONNECTOR_UPDATES,
};

const DELETED_CONNECTOR: Danger = Danger {
    sentence: "than at the connector test lose their access",
    section: "connectors",
    name: "test",
    edit: delete,
    step: |_| json!({"deleteConnector": "test"}),
    writers: &[
        Writer::Apply,
        Writer::Command("cli/connector/delete.rs", "connector delete test", "--yes"),
        Writer::Command(CONNECTORS, "idp delete-connector test", "--yes"),
    ],
};

const REDIRECTED_CLIENT: Danger = Danger {
    sentence: "Logins fail, because they need the client a",
    section: "clients",
    name: "a",
    edit: |entry| *entry = json!({"name": "A", "redirect_uris": ["https://other.example"]}),
    step: |entry| json!({"updateClient": {"id": "a", "redirectUris": entry["redirect_uris"]}}),
    writers: &[Writer::Command(CLIENTS, "idp update-client --config entry.json", "--yes")],
};

const DELETED_CLIENT: Danger = Danger {
    sentence: "Logins fail, because they need the client a",
    section: "clients",
    name: "a",
    edit: delete,
    step: |_| json!({"deleteClient": "a"}),
    writers: &[Writer::Command(CLIENTS, "idp delete-client a", "--yes")],
};

const DANGERS: [&Danger; 8] = [
    &LAST_ADMINISTRATORS_ROLE,
    &OWN_ROLE,
    &MISTYPED_DOMAIN,
    &CLOSED_CONNECTOR,
    &FAILING_CONNECTOR,
    &DELETED_CONNECTOR,
    &REDIRECTED_CLIENT,
    &DELETED_CLIENT,
];

/// One person administers Muster. The robot `ci`, which is an administrator too, makes the changes.
struct Installation {
    server: Server,
    cli: Cli,
    token: String,
    _pachd: TestPachd,
}

impl Installation {
    async fn start() -> Installation {
        let port = ports::free();
        let admin = Administrator::with_flags(&[&format!("--login-listen=127.0.0.1:{port}")]).await;
        let query = authorization_query("app", "openid email groups", &[]);
        assert!(sign_in(&admin.replicas, &query).await.location.contains("code="));
        admin.ok(&format!("auth set enterprise clusterAdmin user:{MOCK_EMAIL}"));
        admin.ok("auth set enterprise clusterAdmin robot:ci");
        let token = admin.ok("auth get-robot-token ci --enterprise --quiet").trim().to_owned();

        let pachd = TestPachd::start(11).await;
        admin.ok(&format!("cluster create a --cluster {} --yes", pachd.address));
        let issuer = MockOidcProvider::start().issuer;
        let (id, secret) = CLIENT_CREDENTIALS;
        let config = json!({"issuer": issuer, "clientID": id, "clientSecret": secret});
        create_connector(&admin.replicas.client(0), "company", "oidc", &config.to_string()).await;

        let Administrator { replicas, cli } = admin;
        use_token(&cli, &token);
        Installation { server: Server { replicas, port }, cli, token, _pachd: pachd }
    }

    /// Also has the clients that no file can declare.
    fn stored(&self) -> Value {
        let call = |rpc| self.server.ok(rpc, ROOT_TOKEN, "{}");
        json!([
            call("muster.v1.Management/ExportConfiguration")["sections"],
            call("identity_v2.API/ListOIDCClients")
        ])
    }

    /// Writes `all.json` and `entry.json`, and returns the entry.
    fn write_files(&self, danger: &Danger) -> Value {
        let exported = self.cli.ok(&["export", danger.section, "-o=json"]);
        let mut files: Value = serde_json::from_str(&exported).unwrap();
        let mut entry = files[danger.section][danger.name].take();
        (danger.edit)(&mut entry);
        let with_secret = |secret: &str| -> Value {
            serde_json::from_str(&entry.to_string().replace(r#""stored""#, secret)).unwrap()
        };
        files[danger.section][danger.name] = with_secret(r#"{"file": "secret"}"#);
        files[danger.section].as_object_mut().unwrap().retain(|_, entry| !entry.is_null());
        fs::write(self.cli.home().join("all.json"), files.to_string()).unwrap();
        fs::write(self.cli.home().join("secret"), "secret").unwrap();

        let mut entry = with_secret(r#""secret""#);
        entry["id"] = json!(danger.name);
        fs::write(self.cli.home().join("entry.json"), entry.to_string()).unwrap();
        entry
    }

    /// Returns what the user reads.
    fn write_without_consent(&self, writer: Writer) -> String {
        let line = match writer {
            Writer::Apply => "apply -f all.json --prune",
            Writer::Command(_, line, _) => line,
            Writer::Form(_, path, fields) => {
                let page = Visitor::sign_in(&self.server, &self.token).post(path, fields).text(200);
                assert!(page.contains(r#"<button class="danger">"#), "{page}");
                return page.lines().filter(|line| line.contains("banner bad")).collect();
            }
        };
        let ran = self.cli.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, 2, "{line}: {ran:?}");
        ran.out + &ran.err
    }

    fn write_with_consent(&self, writer: Writer) {
        let line = match writer {
            Writer::Apply => "apply -f all.json --prune --yes --force".to_owned(),
            Writer::Command(_, line, flag) => format!("{line} {flag}"),
            Writer::Form(_, path, fields) => {
                return Visitor::sign_in(&self.server, &self.token).submit(path, fields);
            }
        };
        self.cli.ok(&line.split(' ').collect::<Vec<_>>());
    }
}

async fn check(danger: &Danger) {
    for &writer in danger.writers {
        let installation = Installation::start().await;
        let before = installation.stored();
        let entry = installation.write_files(danger);

        let steps = json!({"steps": [(danger.step)(&entry)]}).to_string();
        let plan = installation.server.ok("muster.v1.Management/Plan", &installation.token, &steps);
        let effects = plan["effects"]["effects"].as_array();
        assert!(
            effects.is_some_and(|all| all.iter().any(|it| it["needsConsent"] == true)),
            "{plan}"
        );

        let shown = installation.write_without_consent(writer);
        assert!(shown.contains(danger.sentence), "{writer:?}: {shown}");
        assert_eq!(installation.stored(), before, "{writer:?}");
        installation.write_with_consent(writer);
        assert_ne!(installation.stored(), before, "{writer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_writer_has_the_same_guard() {
    for danger in DANGERS {
        Box::pin(check(danger)).await;
    }
}

/// The RPCs that can lock people out, with the names of their methods.
const GUARDED: [(&str, &str); 5] = [
    ("ModifyRoleBinding", "modify_role_binding"),
    ("UpdateIDPConnector", "update_idp_connector"),
    ("DeleteIDPConnector", "delete_idp_connector"),
    ("UpdateOIDCClient", "update_oidc_client"),
    ("DeleteOIDCClient", "delete_oidc_client"),
];

/// Their callers that need no row: they change a pachd, set up the login, or delete a client with its cluster.
const OTHER_CALLERS: [&str; 4] = [
    "cli/cluster/enroll/pachd.rs",
    "cli/pachctl/auth/login_setup.rs",
    "cli/pachctl/delete_cluster.rs",
    "web/console/pages/cluster_actions.rs",
];

/// The other RPCs that change something. A new one belongs here only if no plan of it can need consent.
const UNGUARDED: &str = "Abandon AcceptClock Acknowledge Activate AddCluster AnnounceCa \
    ApplyConfiguration Check CheckConnector Configure ConfigureClient Confirm ConfirmPolicies Create \
    CreateClient CreateEnrollmentToken CreateIDPConnector CreateLink CreateOIDCClient Deactivate \
    DecideRemovals DeclareOutage DeleteAll DeleteCluster DeleteExpiredAuthTokens EndMaintenance \
    EndSilence Enroll FinalizeUpgrade ForgetUsers GetRobotToken Heartbeat Join LockUser MintJoinToken \
    ModifyMembers Pause PlanConfiguration Promote ReencryptSecrets RefreshAccess ReleaseFromLock Remove \
    RemovePolicy Replace ResetTotp RestoreAuthToken Retry RevokeAuthToken RevokeAuthTokensForUser \
    RevokeEnrollmentToken RevokeSessions RevokeTokenById RotateClientSecret RotateRootToken \
    RotateSecrets RotateSigningKey SaveSnapshot Set SetAttributes SetConfiguration SetGroupsForUser \
    SetIdentityServerConfig SetLeaderPreference SetPolicy SetSilence SetTimeouts StartMaintenance \
    SubmitSecrets TakeRestartLease Test TransferLeader UnlockPassword UnlockUser Unpause UpdateCluster \
    WithdrawRoles";

fn source_files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { source_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|it| it == "rs")).collect()
}

#[test]
fn every_writer_of_the_configuration_has_a_row() {
    for rpc in RPCS.iter().filter(|rpc| rpc.is_change()) {
        let name = rpc.path.rsplit('/').next().unwrap();
        let mut known = GUARDED.iter().map(|it| it.0).chain(UNGUARDED.split(' '));
        assert!(known.any(|it| it == name), "{} is neither guarded nor unguarded", rpc.path);
    }

    let writers = DANGERS.iter().flat_map(|danger| danger.writers);
    let with_rows = writers.filter_map(|writer| match writer {
        Writer::Apply => None,
        Writer::Command(file, ..) | Writer::Form(file, ..) => Some(*file),
    });
    let listed: BTreeSet<PathBuf> = with_rows.chain(OTHER_CALLERS).map(PathBuf::from).collect();

    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut callers = BTreeSet::new();
    for file in ["cli", "web"].iter().flat_map(|folder| source_files(&source.join(folder))) {
        let text = fs::read_to_string(&file).unwrap();
        if GUARDED.iter().any(|(_, method)| text.contains(&format!(".{method}("))) {
            callers.insert(file.strip_prefix(&source).unwrap().to_owned());
        }
    }
    assert_eq!(callers, listed);
}
