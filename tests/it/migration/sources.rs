//! `muster migrate`: from the databases of a real enterprise server, and from an API.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use expect_test::expect;
use muster_pachyderm::auth_v2::{AuthenticateRequest, GetGroupsRequest, Groups};
use prost::Message as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::support::auth::{
    ROOT_TOKEN, create_robot_token, environment, root_cli, set_roles, start_setup_with_auth,
    use_token, who_am_i, with_token,
};
use crate::support::authority::{Authority, PAST_EXPIRY};
use crate::support::cli::{Cli, CommandOutput};
use crate::support::ldap_server::LdapServer;
use crate::support::postgres::{POSTGRES_PASSWORD, Postgres, upstream_file};
use crate::support::provider::{
    Browser, at_replica, authorization_query, encode_form, redeem_code, sign_in, start_provider,
    wait_for_keys,
};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, skip, wait};

const USER_TOKEN: &str = "a-token-of-a-user-who-logged-in";
/// Parts of all secrets in the databases.
const SECRETS: [&str; 3] = ["secret-of-", "bsojoshig5t2", POSTGRES_PASSWORD];

fn upstream_text(name: &str) -> String {
    fs::read_to_string(upstream_file(name)).unwrap().trim().to_owned()
}

fn authority_flag() -> String {
    format!("--license-public-key={}", upstream_file("authority.pub").display())
}

/// A command line with the password of PostgreSQL, and the file `data-key` in its folder.
fn operator() -> Cli {
    let cli = Cli::with_environment(vec![("PGPASSWORD".to_owned(), POSTGRES_PASSWORD.to_owned())]);
    fs::write(cli.home().join("data-key"), "a data key of more than thirty-two bytes\n").unwrap();
    cli
}

fn setup(cli: &Cli, more: &[&str]) -> Setup {
    let key = format!("--data-key-file={}", cli.home().join("data-key").display());
    Setup::with_flags(&[&[key.as_str()], more].concat())
}

fn migrate(cli: &Cli, postgres: &Postgres, flags: &[&str]) -> CommandOutput {
    let ran = cli.run(&[&["migrate", "database", "--postgres", &postgres.url()], flags].concat());
    assert!(!SECRETS.iter().any(|it| ran.out.contains(it) || ran.err.contains(it)), "{ran:?}");
    ran
}

#[track_caller]
fn assert_fails(ran: &CommandOutput, code: i32, text: &str) {
    assert!(ran.code == code && ran.err.contains(text), "{ran:?}");
}

#[track_caller]
fn assert_listed(ran: &CommandOutput, what: &str, reason: &str) {
    let is_listed = ran.out.lines().any(|line| line.starts_with(what) && line.contains(reason));
    // Only a run that writes fails for skipped items.
    assert!([0, 7].contains(&ran.code) && is_listed, "{what}: {ran:?}");
}

/// Starts a replica from the file `migrated.snap`.
fn start_restored(cli: &Cli, flags: &[&str]) -> Replicas {
    let mut replicas = Replicas::prepare(1, setup(cli, flags));
    replicas.restore(0, &["--restore", cli.home().join("migrated.snap").to_str().unwrap()]);
    replicas
}

/// Adds what the dumps lack: a user who is logged in, with a group, and an expired token.
fn add_sessions(postgres: &Postgres) {
    let hash = |token: &str| hex::encode(Sha256::digest(token));
    let groups = Groups { groups: [("group:operators".to_owned(), true)].into() };
    let sql = format!(
        "INSERT INTO auth.auth_tokens (token_hash, subject, expiration) VALUES \
         ('{}', 'user:ann@example.com', '2098-01-01'), ('{}', 'robot:ci', '2001-01-01'); \
         INSERT INTO collections.members (key, proto) VALUES ('user:ann@example.com', '\\x{2}'), \
         ('robot:ci', '\\x{2}')",
        hash(USER_TOKEN),
        hash("expired"),
        hex::encode(groups.encode_to_vec()),
    );
    let principal = "INSERT INTO auth.principals VALUES ('user:ann@example.com', now());";
    postgres.execute("pachyderm", &format!("{principal} {sql}"));
}

fn change_connector(postgres: &Postgres, id: &str, settings: &Value) {
    let sql = format!(
        "UPDATE connector SET config = convert_to((convert_from(config, 'UTF8')::jsonb || \
         '{settings}')::text, 'UTF8') WHERE id = '{id}'"
    );
    postgres.execute("dex", &sql);
}

/// Gives both connectors addresses on the loopback, because replicas check them, and the restrictions
/// without which they would not be migrated.
fn move_connectors_to_loopback(postgres: &Postgres) {
    let unused = format!("127.0.0.1:{}", ports::free());
    let hub = json!({
        "hostName": unused, "trustAddresses": true, "orgs": [{"name": "example"}], "allowedEmailDomains": ["hub.example"],
        "groupPrefix": "hub:",
    });
    change_connector(postgres, "hub", &hub);
    change_connector(
        postgres,
        "directory",
        &json!({ "host": unused, "allowedEmailDomains": ["example.com"] }),
    );
}

/// Starts a directory that accepts the connector's password.
fn start_directory(postgres: &Postgres) -> Option<LdapServer> {
    move_connectors_to_loopback(postgres);
    let directory = LdapServer::start()?;
    directory.apply_ldif(
        "dn: cn=reader,dc=example\nchangetype: modify\nreplace: userPassword\n\
         userPassword: secret-of-ldap\n",
    );
    let config = directory.connector_config(&json!({}));
    let address = json!({ "host": config["host"], "rootCAData": config["rootCAData"] });
    change_connector(postgres, "directory", &address);
    Some(directory)
}

/// Signs a user of the directory in to an application, and returns the ID token. All requests go to
/// the replicas instead of the issuer's address.
async fn id_token(replicas: &Replicas, client: &str, secret: &str, redirect: &str) -> String {
    let url = |path: &str| format!("http://127.0.0.1:{}{path}", replicas.replica(0).identity);
    wait::until("a signing key", || {
        http::get(replicas.replica(0).identity, "/keys").filter(|response| response.status == 200)
    });
    let query = encode_form(&[
        ("client_id", client),
        ("redirect_uri", redirect),
        ("response_type", "code"),
        ("scope", "openid email profile groups"),
        ("connector_id", "directory"),
    ]);
    let (mut browser, mut page) = (Browser::default(), url(&format!("/auth?{query}")));
    for _ in 0..2 {
        page = at_replica(&browser.get(&page).await.location, replicas, 0);
    }
    let done = browser.post(&page, &[("login", "ann"), ("password", "ann's secret")]).await;
    let code = done.query_parameter("code");
    let form = [
        ("grant_type", "authorization_code"),
        ("code", &code),
        ("redirect_uri", redirect),
        ("client_id", client),
        ("client_secret", secret),
    ];
    let tokens = browser.post(&url("/token"), &form).await.json();
    tokens["id_token"].as_str().unwrap_or_else(|| panic!("{tokens}")).to_owned()
}

async fn groups_of(replicas: &Replicas, token: &str) -> Vec<String> {
    let request = with_token(GetGroupsRequest {}, token);
    replicas.client(0).auth.get_groups(request).await.unwrap().into_inner().groups
}

/// Checks secrets, tokens and roles, and compares with what the previous server said of itself.
async fn assert_migrated(replicas: &Replicas, has_directory: bool) {
    let client = replicas.client(0);
    let (root, robot) = (upstream_text("root-token"), upstream_text("robot-token"));
    for id in ["emea", "apac", "us-east"] {
        client.heartbeat(id, &format!("secret-of-{id}"), "2.11.6").await.unwrap();
    }
    client.heartbeat("emea", "secret-of-apac", "2.11.6").await.unwrap_err();
    assert_eq!(who_am_i(&client, &root).await.unwrap().username, "pach:root");
    assert_eq!(who_am_i(&client, USER_TOKEN).await.unwrap().username, "user:ann@example.com");
    let ci = who_am_i(&client, &robot).await.unwrap();
    assert_eq!((ci.username.as_str(), ci.expiration.unwrap().seconds), ("robot:ci", 2_517_934_183));
    assert_eq!(groups_of(replicas, &robot).await, ["group:operators"]);

    let cli = Cli::connected(&replicas.pachd_address(0));
    use_token(&cli, &robot);
    let expected = upstream_text("expected.txt");
    let commands = ["license list-clusters", "auth get enterprise", "idp list-connectors"];
    let commands = commands.iter().chain(&["idp list-client", "auth get-config", "idp get-config"]);
    let output: String = commands.map(|it| cli.ok(&it.split(' ').collect::<Vec<_>>())).collect();
    let differs = |line: &str| ["version", "last_heartbeat"].iter().any(|it| line.starts_with(it));
    for line in expected.lines().filter(|line| !differs(line)) {
        // A connector is followed by its state once it has been checked.
        let is_same = |it: &str| it == line || it.starts_with(&format!("{line}: "));
        assert!(output.lines().any(is_same), "{line:?} is missing in\n{output}");
    }
    if !has_directory {
        return;
    }
    let redirect = "http://emea.example:30657/authorization-code/callback";
    id_token(replicas, "emea", "secret-of-client-emea", redirect).await;
    let login: Value = serde_json::from_str(&cli.ok(&["auth", "get-config"])).unwrap();
    let field = |name: &str| login[name].as_str().unwrap();
    let id_token = id_token(replicas, "pachd", field("client_secret"), field("redirect_uri")).await;
    let request = AuthenticateRequest { id_token, ..AuthenticateRequest::default() };
    let session = client.auth.clone().authenticate(request).await.unwrap().into_inner().pach_token;
    assert_eq!(groups_of(replicas, &session).await, ["group:inner"], "a login replaces the groups");
}

#[tokio::test]
async fn a_snapshot_of_the_databases_replaces_the_server() {
    let Some(postgres) = Postgres::start() else { return };
    let cli = operator();
    let plan = migrate(&cli, &postgres, &[]);
    assert_fails(&plan, 0, "nothing was written");
    expect![[r#"
        MIGRATED             COUNT  NAMES
        license              1      -
        own registration     1      localhost
        root token           1      pach:root
        role binding         4      allClusterUsers, group:operators, robot:ci, user:ada@example.com
        token                1      robot:ci
        cluster              3      apac, emea, us-east
        identity provider    1      http://127.0.0.1:1658/
        OIDC client          2      emea, pachd
        connector            1      directory
        login configuration  1      http://127.0.0.1:1658/

        NOT MIGRATED                  REASON
        last heartbeats               a cluster and its version are unknown until its next heartbeat
        signing keys, refresh tokens  users of applications such as Console have to log in again
        connector hub                 every account of this public service could sign in: set orgs, or allowAnyAccount: true to admit them; its provider could sign in as any user of the connector directory: set allowedEmailDomains to the domains of its own users

        note: the issuer http://127.0.0.1:1658/ must be routed to --identity-listen or --shared-listen of the replicas
    "#]].assert_eq(&plan.out);

    add_sessions(&postgres);
    let directory = start_directory(&postgres);
    let (authority, file) = (authority_flag(), cli.home().join("migrated.snap"));
    let flags = ["--snapshot=migrated.snap", "--data-key-file=data-key", &authority, "--dry-run"];
    assert_fails(&migrate(&cli, &postgres, &flags[..2]), 1, "--license-public-key");
    assert!(migrate(&cli, &postgres, &flags).out.contains("expired tokens (1)"));
    assert!(!file.exists());
    assert_fails(&migrate(&cli, &postgres, &flags[..3]), 0, "wrote migrated.snap");
    assert_fails(&migrate(&cli, &postgres, &flags[..3]), 1, "the file exists already");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let content = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
    assert!(!SECRETS.iter().any(|secret| content.contains(secret)));

    let replicas = start_restored(&cli, &[]);
    assert_eq!(replicas.client(0).inspect().await.unwrap().deployment_id, "es-deployment");
    assert_eq!(groups_of(&replicas, USER_TOKEN).await, ["group:operators"]);
    let admin = Cli::connected(&replicas.pachd_address(0));
    use_token(&admin, &upstream_text("root-token"));
    admin.ok(&["restore", "confirm", "--yes"]);
    assert_migrated(&replicas, directory.is_some()).await;
}

/// A connector of each type of Dex, whose ID is the type. `url` is the address of all providers.
fn connectors_of_all_types(url: &str) -> Value {
    let host = url.trim_start_matches("http://");
    json!({
        "atlassian-crowd": {"baseURL": url},
        "authproxy": {"userHeader": "X-User", "proxySecret": "0123456789abcdef"},
        "bitbucket-cloud": {},
        "gitea": {"baseURL": url},
        "github": {"hostName": host, "trustAddresses": true, "rootCA": "/dexcreds/ca.pem"},
        "gitlab": {"baseURL": url},
        "google": {"serviceAccountFilePath": "google.json", "adminEmail": "admin@example.com"},
        "keystone": {"keystoneHost": url, "domain": "default", "keystonePassword": "secret-of-it"},
        "ldap": {
            "host": host, "clientCert": "/dexcreds/ca.pem", "clientKey": "/dexcreds/key.pem",
            "userSearch": {"baseDN": "dc=example", "username": "uid"},
        },
        "linkedin": {},
        "microsoft": {},
        "oauth": {"authorizationURL": url, "tokenURL": url, "userInfoURL": url},
        "oidc": {"issuer": url, "rootCAs": ["/dexcreds/ca.pem"], "redirectURI": "http://other/"},
        "openshift": {"issuer": url, "rootCA": "/dexcreds/ca.pem"},
        "saml": {
            "ssoURL": url, "ssoIssuer": url, "ca": "/dexcreds/ca.pem", "usernameAttr": "n",
            "emailAttr": "m",
        },
    })
}

#[test]
fn connectors_of_all_types_are_migrated_with_their_files() {
    let Some(postgres) = Postgres::start() else { return };
    let mut all = connectors_of_all_types(&format!("http://127.0.0.1:{}", ports::free()));
    let rows = all.as_object_mut().unwrap().iter_mut().map(|(kind, config)| {
        if !["authproxy", "keystone", "ldap", "saml"].contains(&kind.as_str()) {
            (config["clientID"], config["clientSecret"]) = (json!("m"), json!("secret-of-it"));
        }
        config["allowedEmailDomains"] = json!([format!("{kind}.example")]);
        (config["groupPrefix"], config["allowAnyAccount"]) = (json!(""), json!(true));
        format!("('{kind}', '{kind}', 'Name', '1', '{config}')")
    });
    let rows = rows.collect::<Vec<_>>().join(", ");
    let columns = "id, type, name, resource_version, config";
    let sql = format!("DELETE FROM connector; INSERT INTO connector ({columns}) VALUES {rows}");
    postgres.execute("dex", &sql);

    let cli = operator();
    let key = rcgen::KeyPair::from_pem(crate::support::keys::OTHER).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
    let account = json!({"client_email": "secret-of-google", "private_key": key.serialize_pem()});
    for (name, text) in [
        ("ca", certificate.clone()),
        ("key", key.serialize_pem()),
        ("google.json", account.to_string()),
    ] {
        fs::write(cli.home().join(name), text).unwrap();
    }
    let lines = |flags: &[&str], start: &str| {
        let ran = migrate(&cli, &postgres, flags);
        assert!(ran.code == 0 && !ran.out.contains("PRIVATE"), "{ran:?}");
        let lines = ran.out.lines().filter(|line| line.starts_with(start));
        lines
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n")
            .collect::<String>()
    };
    // `google.json` exists here, but only the operator chooses what is read.
    expect![[r#"
        connector 9 atlassian-crowd, authproxy, bitbucket-cloud, gitea, gitlab, keystone, linkedin, microsoft, …
        connector github its configuration refers to files: copy them, and add --connector-file /dexcreds/ca.pem=FILE
        connector google its configuration refers to files: copy them, and add --connector-file google.json=FILE
        connector ldap its configuration refers to files: copy them, and add --connector-file /dexcreds/ca.pem=FILE --connector-file /dexcreds/key.pem=FILE
        connector oidc its configuration refers to files: copy them, and add --connector-file /dexcreds/ca.pem=FILE
        connector openshift its configuration refers to files: copy them, and add --connector-file /dexcreds/ca.pem=FILE
        connector saml its configuration refers to files: copy them, and add --connector-file /dexcreds/ca.pem=FILE
    "#]].assert_eq(&lines(&[], "connector"));
    let missing = migrate(&cli, &postgres, &["--connector-file=google.json=none"]);
    assert_fails(&missing, 1, "cannot read none");
    assert_fails(&migrate(&cli, &postgres, &["--connector-file=ca"]), 2, "expected PATH=FILE");
    let files = [
        "--connector-file=/dexcreds/ca.pem=ca",
        "--connector-file=/dexcreds/key.pem=key",
        "--connector-file=google.json=google.json",
    ];
    let migrated = lines(&files, "connector");
    assert!(migrated.starts_with("connector 15 ") && migrated.lines().count() == 1, "{migrated}");
    let notes = lines(&files, "note: connector");
    assert!(notes.contains("connector oidc: redirectURI is wrong"), "{notes}");

    // A replica would check the other connectors, some of them at their public hosts.
    postgres.execute("dex", "DELETE FROM connector WHERE id NOT IN ('authproxy', 'saml')");
    let authority = authority_flag();
    let flags = ["--snapshot=migrated.snap", "--data-key-file=data-key", &authority, files[0]];
    assert_fails(&migrate(&cli, &postgres, &flags), 0, "wrote migrated.snap");
    let replicas = start_restored(&cli, &[]);
    let admin = Cli::connected(&replicas.pachd_address(0));
    use_token(&admin, &upstream_text("root-token"));
    let saml = admin.ok(&["idp", "get-connector", "saml"]);
    assert!(saml.contains(certificate.lines().nth(1).unwrap()), "{saml}");
    let proxy = admin.ok(&["idp", "get-connector", "authproxy"]);
    assert!(proxy.contains("emailHeader: X-User"), "{proxy}");
}

#[tokio::test]
async fn the_databases_are_imported_into_a_running_group() {
    let Some(postgres) = Postgres::start() else { return };
    add_sessions(&postgres);
    let directory = start_directory(&postgres);
    let cli = operator();
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&[&authority_flag()]));
    let address = format!("--address={}", replicas.pachd_address(0));
    assert_fails(&migrate(&cli, &postgres, &["--import", &address]), 2, "add --yes");
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), [""; 0]);

    // Without a data key, the group rejects the secrets of the identity provider.
    let partial = migrate(&cli, &postgres, &["--import", "--yes", &address]);
    assert_fails(&partial, 7, "has skipped 5 item(s)");
    for what in ["OIDC client emea", "connector hub", "login configuration"] {
        assert_listed(&partial, what, "the group has no data key");
    }
    for at in 0..3 {
        replicas.kill(at);
        let mut command = replicas.command(at);
        replicas.launch_command(at, command.args(setup(&cli, &[]).flags));
    }
    replicas.wait_ready();
    assert_fails(&migrate(&cli, &postgres, &["--import", "--yes", &address]), 1, "token");
    let token = format!("--token-file={}", upstream_file("root-token").display());
    let flags = ["--import", "--yes", &address, &token, "-o=json"];
    assert_fails(&migrate(&cli, &postgres, &flags), 0, "imported into");
    assert_migrated(&replicas, directory.is_some()).await;

    let repeated = migrate(&cli, &postgres, &flags);
    assert_fails(&repeated, 0, "imported into");
    let plan: Value = serde_json::from_str(&repeated.out).unwrap();
    // The API does not list these tokens, so they are always sent.
    let unlisted = json!([
        {"kind": "root token", "name": "pach:root"},
        {"kind": "token", "name": "user:ann@example.com"},
    ]);
    assert_eq!(plan["migrated"], unlisted);
    assert!(!repeated.out.contains("the group has a different one"), "{repeated:?}");
    let snapshot = cli.ok(&["snapshot", "save", "saved.snap", &address, &token, "-o=json"]);
    let tokens = serde_json::from_str::<Value>(&snapshot).unwrap()["tokens"].clone();
    assert_eq!(tokens, 3 + u8::from(directory.is_some()), "no temporary root token remains");
}

/// The group is configured like one from the chart, and has a license for two clusters.
#[tokio::test]
async fn an_import_lists_what_the_group_does_not_accept() {
    let Some(postgres) = Postgres::start() else { return };
    move_connectors_to_loopback(&postgres);
    postgres.execute("pachyderm", "DELETE FROM collections.license");
    let mock = r#"'test', 'mockPassword', 'Test', '1', '{"username": "a", "password": "b"}'"#;
    let columns = "id, type, name, resource_version, config";
    postgres.execute("dex", &format!("INSERT INTO connector ({columns}) VALUES ({mock})"));
    let claims = json!({ "expiry": "2099-01-01T00:00:00Z", "max_clusters": 2 });
    let license = Authority::trusted().issue_with_claims(&claims);
    let env = environment(&[("LICENSE_KEY", license.as_str()), ("IDP_CONNECTORS", "[]")]);
    let cli = operator();
    let group = Replicas::start_with(1, Setup { env, ..setup(&cli, &[]) });
    let admin = root_cli(&group, 0);
    let add = ["license", "add-cluster", "--id=lab", "--address=grpc://lab.example:30650"];
    wait::until("auth", || (admin.run(&["auth", "whoami"]).code == 0).then_some(()));
    admin.ok(&add);
    fs::write(cli.home().join("root"), ROOT_TOKEN).unwrap();
    let address = format!("--address={}", group.pachd_address(0));
    let flags = ["--import", "--yes", &address, "--token-file=root"];

    let ran = migrate(&cli, &postgres, &flags);
    assert_listed(&ran, "connector test", "the group allows no mock connectors");
    assert_listed(&ran, "connector directory", "IDP_CONNECTORS: add it there");
    assert_listed(&ran, "cluster emea", "the license allows 2 clusters");
    assert_listed(&ran, "note: the group has AUTH_ROOT_TOKEN", "deletes other root tokens");
    assert!(!ran.out.contains("--allow-mock-connectors"), "{ran:?}");
    assert!(!ran.err.contains("importing"), "progress is only for terminals: {ran:?}");
    group.client(0).heartbeat("apac", "secret-of-apac", "2.11.6").await.unwrap();
    assert!(admin.ok(&["auth", "get-config"]).contains(r#""client_id": "pachd""#));

    admin.ok(&["auth", "revoke", "--token", &upstream_text("robot-token")]);
    let revoked = "not migrated: token robot:ci: the group has revoked it";
    assert_fails(&migrate(&cli, &postgres, &flags), 7, revoked);

    let (muster, url) = (env!("CARGO_BIN_EXE_muster"), postgres.url());
    let line = format!("'{muster}' migrate database --postgres '{url}' {}", flags.join(" "));
    let mut script = Command::new("script");
    script.args(["-qec", line.as_str(), "/dev/null"]).current_dir(cli.home()).stdin(Stdio::null());
    script.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    script.env("HOME", cli.home()).env("PGPASSWORD", POSTGRES_PASSWORD);
    let Ok(terminal) = script.output() else { return skip("install util-linux for script") };
    let shown = String::from_utf8_lossy(&terminal.stdout);
    for text in ["reading the databases\x1b[K\r", "importing 1 of ", "\x1b[K\rimported into"] {
        assert!(shown.contains(text), "{text:?} is missing in {shown:?}");
    }
}

#[tokio::test]
async fn unusable_databases_are_reported_with_a_remedy() {
    let Some(postgres) = Postgres::start() else { return };
    let cli = operator();
    let fails =
        |flags: &[&str], text: &str| assert_fails(&migrate(&cli, &postgres, flags), 1, text);
    assert_fails(&migrate(&Cli::new(), &postgres, &[]), 1, "PGPASSWORD");
    fails(&["--postgres-password-file=data-key"], "password authentication failed");
    fails(&["--dex-database=other"], "database \"other\" does not exist");
    fails(&["--dex-database=postgres"], "does not have the expected schema");
    postgres.execute("postgres", &format!("CREATE USER reader PASSWORD '{POSTGRES_PASSWORD}'"));
    let as_reader = format!("--postgres={}?user=reader", postgres.url());
    assert_fails(&cli.run(&["migrate", "database", &as_reader]), 1, "pg_read_all_data");
    postgres.execute("postgres", "GRANT pg_read_all_data TO reader");
    assert_eq!(cli.run(&["migrate", "database", &as_reader]).code, 0);
    let ran = cli.run(&["migrate", "database", "--postgres=postgres://a:planted@127.0.0.1:port"]);
    assert!(ran.code == 2 && !ran.err.contains("planted"), "{ran:?}");

    let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(cli.home().join("other.crt"), other.cert.pem()).unwrap();
    fails(&["--postgres-ca-cert=other.crt"], "TLS handshake");
    let trusted = format!("--postgres-ca-cert={}", postgres.certificate().display());
    assert_eq!(migrate(&cli, &postgres, &[&trusted]).code, 0);

    fs::write(cli.home().join("expired"), Authority::trusted().issue(PAST_EXPIRY)).unwrap();
    fails(&["--license-file=expired"], "the license has expired");
    postgres.execute("pachyderm", "DELETE FROM collections.license");
    fails(&[], "--license-file");
    let limited = json!({ "expiry": "2099-01-01T00:00:00Z", "max_clusters": 2 });
    fs::write(cli.home().join("limited"), Authority::trusted().issue_with_claims(&limited))
        .unwrap();
    let plan = migrate(&cli, &postgres, &["--license-file=limited"]).out;
    assert!(
        plan.contains("the license allows 2 clusters") && plan.contains("(1) get no renewed"),
        "{plan}"
    );

    postgres.execute(
        "pachyderm",
        "UPDATE collections.role_bindings SET proto = '\\xff'; \
         UPDATE auth.auth_tokens SET token_hash = 'short' WHERE subject = 'pach:root'; \
         UPDATE auth.auth_tokens SET expiration = 'infinity' WHERE subject = 'robot:ci'; \
         UPDATE license.clusters SET cluster_deployment_id = '', user_address = E'a\\nb' \
         WHERE id = 'localhost'",
    );
    postgres.execute(
        "dex",
        "UPDATE client SET redirect_uris = '[' WHERE id = 'emea'; \
         UPDATE client SET trusted_peers = '' WHERE id = 'pachd'; \
         UPDATE connector SET config = '\\xff' WHERE id = 'hub'",
    );
    let plan = migrate(&cli, &postgres, &["--license-file=limited"]);
    for (what, text) in [
        ("CLUSTER: in collections.role_bindings", "is damaged"),
        ("OIDC client emea", "is damaged"),
        ("connector hub", "is damaged"),
        ("previous root token", "a new one is printed"),
        ("own registration localhost", "replaced by a new one"),
        ("deployment ID", "CLUSTER_DEPLOYMENT_ID"),
        ("root token ", "pach:root"),
        ("token ", "robot:ci"),
        ("OIDC client ", "pachd"),
        ("connector ", "directory"),
    ] {
        assert_listed(&plan, what, text);
    }
    postgres.execute("pachyderm", "ALTER TABLE collections.enterpriseconfig RENAME TO other");
    fails(&[], "upgrade the enterprise server to Pachyderm 2.11");
    postgres.execute("pachyderm", "DELETE FROM migrations WHERE id > 20");
    expect![[r#"
        error: cannot read the databases of the enterprise server
          cause: its schema has version 20, and at least 22 is needed
          try:   upgrade the enterprise server to Pachyderm 2.11 and start it once, which updates its databases; or use muster migrate api
    "#]].assert_eq(&migrate(&cli, &postgres, &[]).err);
}

/// A replica takes the place of Pachyderm's server: the migration uses only their common API.
#[tokio::test]
async fn the_api_of_a_server_is_migrated_without_unknown_secrets() {
    let source = start_provider(1).await;
    let (client, admin) = (source.client(0), root_cli(&source, 0));
    for id in ["emea", "apac"] {
        let secret = format!("--secret=secret-of-{id}");
        admin.ok(&["license", "add-cluster", "--id", id, "--address=grpc://pachd:30650", &secret]);
    }
    let robot = create_robot_token(&client, "ci", 0).await;
    let cli = operator();
    let write = |name: &str, text: &str| fs::write(cli.home().join(name), text).unwrap();
    write("root", ROOT_TOKEN);
    write("robot", &robot);
    write("secrets", "emea: secret-of-emea\r\n");
    write("wrong", "secret-of-emea: emea");
    write("authority", &Authority::trusted().public_key());
    let from = format!("--from={}", source.pachd_address(0));
    let migrate = |flags: &[&str]| cli.run(&[&["migrate", "api", &from], flags].concat());
    assert_fails(&migrate(&["--from-token-file=robot"]), 1, "--from-token-file needs");
    let wrong = migrate(&["--from-token-file=root", "--cluster-secrets=wrong"]);
    assert!(
        wrong.err.contains("1 of the file's cluster IDs") && !wrong.err.contains("secret-of"),
        "{wrong:?}"
    );

    // An administrator other than root gets a new root token.
    set_roles(&client, ROOT_TOKEN, "robot:ci", &["clusterAdmin"]).await.unwrap();
    let ran = migrate(&[
        "--from-token-file=robot",
        "--cluster-secrets=secrets",
        "--snapshot=migrated.snap",
        "--data-key-file=data-key",
        "--license-public-key=authority",
    ]);
    let is_omitted = |line: &str| line.starts_with("cluster apac") && line.contains("is unknown");
    assert!(ran.code == 7 && ran.out.lines().any(is_omitted), "{ran:?}");
    let root =
        ran.err.lines().find_map(|it| it.strip_prefix("new root token, store it securely: "));
    let restored = start_restored(&cli, &["--allow-mock-connectors"]);
    let client = restored.client(0);
    assert_eq!(who_am_i(&client, root.unwrap()).await.unwrap().username, "pach:root");
    client.heartbeat("emea", "secret-of-emea", "2.11.6").await.unwrap();
    who_am_i(&client, &robot).await.unwrap_err();
    let confirmation = with_token(muster_proto::v1::ConfirmRestoreRequest {}, root.unwrap());
    muster_proto::v1::restore_client::RestoreClient::new(client.channel.clone())
        .confirm(confirmation)
        .await
        .unwrap();
    assert_eq!(who_am_i(&client, &robot).await.unwrap().username, "robot:ci");
    let unknown = client.heartbeat("apac", "secret-of-apac", "2.11.6").await.unwrap_err();
    assert_eq!(unknown.code(), tonic::Code::Unavailable, "it keeps its license");
    wait_for_keys(&restored).await;
    let code = sign_in(&restored, &authorization_query("app", "openid", &[])).await;
    assert_eq!(redeem_code(&restored, 0, "app", &code.query_parameter("code")).await.status, 200);

    // An import keeps what the group has.
    let group = start_setup_with_auth(1, setup(&cli, &["--allow-mock-connectors"])).await;
    set_roles(&group.client(0), ROOT_TOKEN, "robot:ci", &["debugger"]).await.unwrap();
    let address = format!("--address={}", group.pachd_address(0));
    let ran = migrate(&["--from-token-file=root", "--import", "-y", &address, "--token-file=root"]);
    let is_kept =
        |line: &str| line.starts_with("role binding robot:ci") && line.contains("is kept");
    assert!(ran.code == 7 && ran.out.lines().any(is_kept), "{ran:?}");
    assert_eq!(who_am_i(&group.client(0), &robot).await.unwrap().username, "robot:ci");
    assert!(
        root_cli(&group, 0).ok(&["auth", "get", "enterprise"]).contains("robot:ci: [debugger]")
    );
}
