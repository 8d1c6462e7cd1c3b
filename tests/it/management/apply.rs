//! `muster apply`, `diff` and `export`.

use std::fs;

use expect_test::{expect, expect_file};
use muster_state::limits;
use serde_json::{Value, json};

use super::administrator::Administrator;
use crate::support::auth::{create_robot_token, root_cli, start_setup_with_auth, use_token};
use crate::support::authority::code;
use crate::support::cli::{Cli, CommandOutput};
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::{Replicas, Setup};
use crate::support::test_pachd::TestPachd;
use crate::support::webhook_server::WebhookServer;

/// All secrets contain `hush`.
const ALL_KINDS: &str = r#"
clusters:
  a: {region: eu, tier: production, labels: {team: data, cost: 0123}, interval: 90m}
  b: {muted: true, mute_reason: lab}
policies:
  readers: {selector: team=data, principals: ["group:b", "group:a"], roles: [repoReader]}
receivers:
  chat:
    kind: slack
    urls: [{file: url}]
    bearer_token: {file: token}
    repeat: 0
    selector: team=nobody
maintenance:
  weekly: {all: true, schedule: "0 2 * * SAT", duration: 2h, time_zone: europe/berlin}
  move: {clusters: [b], start: 2098-01-01, end: 2098-01-02T10:00}
  over: {clusters: [b], end: 2020-01-01}
---
role_bindings:
  allClusterUsers: [projectCreator]
  robot:ci: [clusterAdmin]
  user:ann@example.com: [licenseAdmin, debugger]
connectors:
  mock: {name: Mock, type: mockPassword, config: {username: 007, password: {file: password}}}
clients:
  app: {name: App, secret: {file: token}, redirect_uris: ["https://app.example/cb"]}
  tool: {name: Tool, public: true, device_flow: true}
"#;

fn write(cli: &Cli, name: &str, content: impl AsRef<[u8]>) {
    let path = cli.home().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Checks the exit code, and that no secret is printed.
#[track_caller]
fn run(cli: &Cli, line: &str, input: &str, code: i32) -> CommandOutput {
    let ran = cli.run_with(&line.split(' ').collect::<Vec<_>>(), input);
    assert_eq!(ran.code, code, "{line}: {}{}", ran.out, ran.err);
    assert!(!format!("{ran:?}").contains("hush"), "{ran:?}");
    let server = regex_lite::Regex::new(r"^server: \S+").unwrap();
    CommandOutput { err: server.replace(&ran.err, "server: SERVER").into_owned(), ..ran }
}

fn add_clusters(cli: &Cli) {
    for id in ["a", "b"] {
        cli.ok(&["license", "add-cluster", "--id", id, "--address", &format!("grpc://{id}:1")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_kinds_are_applied_exported_and_pruned() {
    let (_key, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    replicas.client(0).wait_newest_level().await;
    let (cli, chat) = (root_cli(&replicas, 0), WebhookServer::start(|_| Some(200)));
    add_clusters(&cli);
    write(&cli, "config/all.yaml", ALL_KINDS);
    write(&cli, "config/url", format!("{}/hush\n", chat.url));
    write(&cli, "config/token", "hush-1\r\n");
    write(&cli, "config/password", "hush 2\n");

    let empty = run(&cli, "export", "", 0).out;
    let plan = run(&cli, "diff -f config", "", 1).out;
    assert_eq!(run(&cli, "apply -f config --dry-run", "", 0).out, plan);
    assert_eq!(run(&cli, "export", "", 0).out, empty);
    assert!(plan.contains("Plan: 9 to create, 2 to update, 0 to delete"), "{plan}");
    assert!(plan.contains("! maintenance over is skipped"), "{plan}");

    // What an interrupted command has done is not repeated.
    run(&cli, "apply -f -", "clusters: {a: {region: eu}, b: {muted: true, mute_reason: lab}}", 0);
    let rest = run(&cli, "apply -f config", "", 0).out;
    assert!(rest.contains("Plan: 9 to create, 1 to update, 0 to delete, 2 unchanged"), "{rest}");
    run(&cli, "diff -f config --prune", "", 0);
    assert!(cli.ok(&["idp", "get-connector", "mock"]).contains("hush 2"));

    let exported = run(&cli, "export", "", 0).out;
    let origin = chat.url.split('/').take(3).collect::<Vec<_>>().join("/");
    expect![[r#"
        clusters:
          a:
            region: eu
            tier: production
            labels:
              cost: "0123"
              team: data
            interval: 1h30m
          b:
            muted: true
            mute_reason: lab
        policies:
          readers:
            selector: team=data
            principals:
              - group:a
              - group:b
            roles:
              - repoReader
        receivers:
          chat:
            kind: slack
            urls:
              - CHAT/(secret)
            selector: team=nobody
            repeat: 0s
            bearer_token: stored
        maintenance:
          move:
            clusters:
              - b
            start: "2098-01-01T00:00:00Z"
            end: "2098-01-02T10:00:00Z"
          weekly:
            all: true
            schedule: 0 2 * * SAT
            duration: 2h
            time_zone: Europe/Berlin
        role_bindings:
          allClusterUsers:
            - projectCreator
          "robot:ci":
            - clusterAdmin
          "user:ann@example.com":
            - debugger
            - licenseAdmin
        connectors:
          mock:
            name: Mock
            type: mockPassword
            config:
              password: stored
              username: "007"
        clients:
          app:
            name: App
            secret: stored
            redirect_uris:
              - https://app.example/cb
          tool:
            name: Tool
            public: true
            device_flow: true
    "#]]
    .assert_eq(&exported.replace(&origin, "CHAT"));
    assert_eq!(run(&cli, "apply --prune -f -", &exported, 0).out, "No changes: 12 unchanged.\n");

    secrets_are_kept_and_replaced(&cli, &exported);
    the_servers_objections_change_nothing(&cli);
    run(&cli, "apply -f -", "role_bindings: {'robot:viewer': [fleetViewer]}", 0);
    use_token(&cli, &create_robot_token(&replicas.client(0), "viewer", 0).await);
    let denied = run(&cli, "apply -f -", "clusters: {a: {tier: x}, b: {tier: y}}", 1).err;
    assert!(denied.contains("cannot check the changes"), "{denied}");
    use_token(&cli, &create_robot_token(&replicas.client(0), "ci", 0).await);
    pruning_keeps_what_logins_need(&cli, replicas.replica(0).identity);
    the_clients_of_clusters_are_protected(&cli, &TestPachd::start(12).await);
}

fn secrets_are_kept_and_replaced(cli: &Cli, exported: &str) {
    let edited = exported.replace("name: Mock", "name: Other").replace("repeat: 0s", "repeat: 2h");
    assert!(run(cli, "apply -f -", &edited, 0).out.contains("2 to update"));
    let back = run(cli, "apply -f config", "", 0).out;
    assert!(back.contains("2 to update") && !back.contains("(secret)"), "{back}");

    let url = fs::read_to_string(cli.home().join("config/url")).unwrap();
    write(cli, "config/url", url.replace("hush", "hush-3"));
    write(cli, "config/token", "hush-4");
    write(cli, "config/password", "hush-5");
    let json: Value = serde_json::from_str(&run(cli, "diff -f config -o json", "", 1).out).unwrap();
    assert_eq!(json["changes"][0]["fields"][0]["field"], "urls");
    expect![[r#"
        ~ receiver chat
            ~ urls: (secret) -> (secret)
            ~ credentials: (secret) -> (secret)
        ~ connector mock
            ~ config.password: (secret) -> (secret)
        ~ client app
            ~ secret: (secret) -> (secret)
        ! maintenance over is skipped: its end is in the past
        Plan ID: e3b0c44298fc1c14
        Plan: 0 to create, 3 to update, 0 to delete, 9 unchanged.
        All changes are applied.
    "#]]
    .assert_eq(&run(cli, "apply -f config", "", 0).out);
    assert!(cli.ok(&["idp", "get-client", "app"]).contains("hush-4"));
    run(cli, "diff -f config", "", 0);
}

fn the_servers_objections_change_nothing(cli: &Cli) {
    let file = "clusters:
  a: {region: us}
  b:
    tier: not a tier
  c: {tier: test}
policies:
  p: {all: true, principals: ['user:x'], roles: [king]}
receivers:
  hook: {kind: webhook}
  chat: {kind: slack, urls: [{env: NOT_SET}]}
maintenance:
  m: {all: true, schedule: often, duration: 1h}
role_bindings:
  ann: [debugger]
  user:bob: [king]
connectors:
  mock:
    name: Mock
    type: mockPassword
    config:
      password: hush-6
  other: {name: Other, type: unknown, config: {a: b}}
clients:
  new: {name: New, secret: stored}
";
    let before = run(cli, "export", "", 0).out;
    expect![[r#"
        server: SERVER (context test)
        error: the files have 9 problems, nothing was changed
          cause: standard input:4: cluster b: invalid tier: it must have at most 63 letters, digits, '-', '_' and '.', and start and end with a letter or digit
          cause: standard input:7: policy p: unknown role "king"
          cause: standard input:9: receiver hook: secret: the server has no such secret: give {file: PATH} or {env: NAME}
          cause: standard input:10: receiver chat: urls: cannot read the variable NOT_SET: it is not set
          cause: standard input:12: maintenance m: invalid schedule: it must be a cron expression such as 0 2 * * SAT, of days that exist
          cause: standard input:14: role binding ann: the principal must be user:EMAIL, group:NAME, robot:NAME or allClusterUsers
          cause: standard input:15: role binding user:bob: there is no role "king"
          cause: standard input:21: connector mock: config.password: a secret must be {file: PATH}, {env: NAME} or stored
          cause: standard input:22: connector other: unknown connector type "unknown"
    "#]].assert_eq(&run(cli, "apply -f -", file, 2).err);
    let nameless = "receivers: {m: {kind: email, password: {file: config/password}}}";
    assert!(
        run(cli, "apply -f -", nameless, 2).err.contains("username: a password needs a username")
    );
    let many = (0..limits::CONNECTORS_MAX)
        .map(|it| format!("c{it}: {{name: C, type: mockCallback, config: {{a: b}}}}"));
    let many = format!("connectors: {{{}}}", many.collect::<Vec<_>>().join(", "));
    let refused = run(cli, "apply -f -", &many, 2).err;
    assert!(refused.contains("have a problem") && refused.contains("the maximum of"), "{refused}");
    assert_eq!(run(cli, "export", "", 0).out, before);
}

fn pruning_keeps_what_logins_need(cli: &Cli, identity_port: u16) {
    let issuer = format!("http://127.0.0.1:{identity_port}/dex");
    cli.ok_with(&["idp", "set-config"], &json!({ "issuer": issuer }).to_string());
    let login = json!({
        "issuer": issuer, "localhost_issuer": true, "client_id": "app", "client_secret": "hush-4",
        "redirect_uri": "https://app.example/cb",
    });
    cli.ok_with(&["auth", "set-config"], &login.to_string());
    let refused = "role_bindings: {'robot:ci': [debugger]}\nclients: {app: {name: App}}";
    let ran = run(cli, "apply -f -", refused, 2);
    assert!(ran.out.contains("! client app is skipped: the logins at Muster use it"), "{ran:?}");
    assert!(ran.err.contains("declare clusterAdmin for robot:ci"), "{ran:?}");

    let nothing = "clusters: {a: {labels: {team: data}}}\npolicies: {}\nmaintenance: {}\n\
                   role_bindings: {'robot:ci': [clusterAdmin]}\nconnectors: {}\nclients: {}";
    let undeclared = run(cli, "diff -f -", nothing, 0).out;
    assert!(undeclared.contains("? policy readers is not in the files"), "{undeclared}");
    assert!(run(cli, "apply --prune -f -", nothing, 2).err.contains("confirmation required"));
    expect![[r#"
        ~ cluster a
            - labels.cost: 0123
        - policy readers
        - maintenance move
        - maintenance weekly
        - role binding allClusterUsers
        - role binding robot:viewer
        - role binding user:ann@example.com
        - connector mock
        - client tool
        * Policy readers withdraws repoReader from group:a, group:b in 1 cluster: a (1 not managed, where it has no effect)
        * Silence move no longer covers 1 cluster: b
        * Silence weekly no longer covers 2 clusters: a, b
        Plan ID: e80ed0148acc197a
        Plan: 0 to create, 1 to update, 8 to delete, 1 unchanged.
        All changes are applied.
    "#]]
    .assert_eq(&run(cli, "apply --prune --yes -f -", nothing, 0).out);
    run(cli, "diff --prune -f -", nothing, 0);
    let rest = run(cli, "export", "", 0).out;
    for kept in ["chat:", "robot:ci", "mute_reason"] {
        assert!(rest.contains(kept), "{kept}: {rest}");
    }
}

fn the_clients_of_clusters_are_protected(cli: &Cli, pachd: &TestPachd) {
    cli.ok(&["cluster", "create", "lab", "--cluster", &pachd.address, "--yes"]);
    assert_eq!(run(cli, "export clients", "", 0).out, "clients: {}\n");
    assert!(run(cli, "apply --prune --yes -f -", "clients: {}", 0).out.starts_with("No changes"));

    // A file names the client, before and after the cluster is retired.
    let exported = "clients: {lab: {name: lab, secret: stored, redirect_uris: \
        ['http://old.example/authorization-code/callback']}}";
    for reason in ["the logins at the cluster lab use it", "its cluster is not registered"] {
        let plan = run(cli, "apply --yes -f -", exported, 0).out;
        assert!(plan.contains(reason) && plan.contains("No changes"), "{plan}");
        cli.run(&["cluster", "delete", "lab", "--yes"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_spares_only_temporary_entries_from_outside_the_files() {
    let admin = Administrator::start().await;
    let grant = "all: true, principals: ['group:g'], roles: [debugger]";
    admin.write(
        "all.yaml",
        &format!(
            "policies: {{vendor: {{{grant}, until: 2098-01-01}}}}\n\
             maintenance: {{move: {{all: true, end: 2098-01-01}}}}"
        ),
    );
    admin.ok("apply -f all.yaml --yes");
    for command in [
        "policy update vendor --description edited",
        "policy create on-call --all --group ops --role debugger --for 4h",
        "policy create lasting --all --group ops --role debugger",
        "silence create planned -l team=hr --at 2097-01-01 --for 1h",
        "silence create nightly -l team=hr --schedule @daily --for 1h",
    ] {
        admin.ok(&format!("{command} --yes"));
    }

    admin.write("all.yaml", "policies: {}\nmaintenance: {}");
    let names = |entries: &Value| -> Vec<String> {
        let entries = entries.as_array().unwrap().iter();
        entries.map(|entry| entry["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(
        names(&admin.json("apply -f all.yaml")["undeclared"]),
        ["lasting", "on-call", "vendor", "move", "nightly", "planned"]
    );
    let plan = admin.json("apply -f all.yaml --prune --yes");
    assert_eq!(names(&plan["changes"]), ["lasting", "vendor", "move", "nightly"]);
    assert_eq!(names(&plan["skipped"]), ["on-call", "planned"]);
    assert_eq!(admin.ok("policy list -o name"), "on-call\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_cluster_blocks_no_other_entry() {
    let admin = Administrator::start().await;
    admin.ok("policy create old --all --group old --role clusterAdmin --yes");
    admin.write(
        "all.yaml",
        "clusters: {new: {tier: test}}\npolicies: {}\n\
         maintenance: {move: {clusters: [new], end: 2098-01-01}}",
    );
    for _ in 0..2 {
        let ran = admin.run("apply -f all.yaml --prune --yes");
        assert_eq!(ran.code, 7, "{ran:?}");
        for entry in ["cluster new", "maintenance move"] {
            assert!(ran.out.contains(&format!("! {entry} is skipped")), "{}", ran.out);
        }
        assert_eq!(admin.ok("policy list -o name"), "");
    }
    assert_eq!(admin.run("diff -f all.yaml").code, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probable_mistake_changes_nothing_in_a_script() {
    let admin = Administrator::start().await;
    add_clusters(&admin.cli);
    admin.ok("cluster label a team=hr");
    let before = admin.ok("export");
    for command in [
        "receiver create webhook hook http://127.0.0.1:1 --cluster c",
        "cluster update -l team=hr --tier test --interval 1h",
        "silence create b -l team=hr --for 1h",
    ] {
        admin.fails(command, 2, "confirmation required");
    }
    let misspelled = admin.cli.run_with(&["auth", "set-config"], "{isuer: 'http://a'}");
    assert!(misspelled.code == 1 && misspelled.err.contains("unknown settings: isuer"));
    admin.fails("connect grpc://127.0.0.1:1 --alias test", 1, "the context test exists");
    assert_eq!(admin.ok("export"), before);
}

#[tokio::test]
async fn attributes_come_from_spreadsheets() {
    let replicas = Replicas::start_with(1, Setup::default());
    replicas.client(0).activate(&code()).await.unwrap();
    replicas.client(0).wait_newest_level().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    add_clusters(&cli);
    let plain = "id,region,label:team,muted\na,eu,data,no\nb,,007,yes\n";
    let plan = run(&cli, "diff -f -", plain, 1).out;
    expect![[r#"
        ~ cluster a
            + labels.team: data
            + region: eu
        ~ cluster b
            + labels.team: 007
            + muted: true
        Plan ID: 375e80b27ad6f046
        Plan: 0 to create, 2 to update, 0 to delete, 0 unchanged.
    "#]]
    .assert_eq(&plan);
    let excel = "\u{feff}sep=;\r\nClusters, 2030;;;\r\n;;;\r\n;Cluster ID;REGION;Label: Team;Muted;Owner\r\n\
                 ; a ;eu;\"data\";FALSE;\"x;y\"\r\n\r\n;b;;=\"007\";TRUE\r\n;;;;\r\n";
    let utf16 = format!("\u{feff}{}", plain.replace(',', "\t"));
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for variant in [excel.as_bytes(), &utf16, plain.replace('\n', "\r").as_bytes()] {
        write(&cli, "Fleet.CSV", variant);
        assert_eq!(run(&cli, "diff -f Fleet.CSV", "", 1).out, plan);
    }
    run(&cli, "apply -f Fleet.CSV", "", 0);
    cli.ok(&["silence", "create", "short", "a", "--for=1h", "--maintenance=false"]);
    run(&cli, "apply -f -", "clusters: {b: {muted: true, mute_reason: lab}}", 0);
    run(&cli, "diff --prune -f -", &cli.ok(&["cluster", "list", "-o", "csv"]), 0);

    let capital = run(&cli, "diff -f -", "id,tier\na,Production\n", 1).out;
    assert!(capital.contains("Only the tier production makes a loss critical"), "{capital}");
    let invalid = run(&cli, "apply -f -", "id,tier,label:costCenter\na,x,1\nb,x,1 2\n", 2).err;
    assert!(invalid.contains("input:3: cluster b: labels.costCenter: it must have"), "{invalid}");
    run(&cli, "apply -f -", "id,region,label:team,tier\na,-,-,test\nb,,,test\n", 0);
    expect![[r#"
        clusters:
          a:
            tier: test
          b:
            tier: test
            labels:
              team: "007"
            muted: true
            mute_reason: lab
        policies: {}
        receivers: {}
        maintenance: {}
    "#]]
    .assert_eq(&run(&cli, "export", "", 0).out);
}

#[test]
fn all_mistakes_of_all_files_are_reported_with_their_lines() {
    let cli = Cli::new();
    let yaml = "clusters:
  a:
    regoin: eu
    interval: 5
  b: {}
reciever: {}
---
receivers:
  r:
    kind: hush
    password: hush
  s: {urls: []}
policies: []
";
    write(&cli, "files/a.yaml", yaml);
    write(&cli, "files/a2.yaml", "clients: {}\n---\nclients: {a: [\n");
    write(&cli, "files/b.json", "{\n\t\"clusters\": {\"x\": {},\n\t\"x\": {}}\n}");
    write(&cli, "files/sub/c.csv", "Title\n\nid;muted\n\nb;no\nc;perhaps\n;yes\nd;no;more\n");
    write(&cli, "files/.hidden.yaml", "[");
    write(&cli, "files/apply.schema.json", "[");
    write(&cli, "files/c.json", r#"{"$schema": "apply.schema.json"}"#);
    expect![[r#"
        error: the files have 13 problems, nothing was changed
          cause: files/a.yaml:3: cluster a: regoin: unknown field, expected one of `region`, `tier`, `labels`, `interval`, `muted`, `mute_reason`
          cause: files/a.yaml:4: cluster a: interval: expected a duration with a unit, such as 30s, 1h30m or 7d
          cause: files/a.yaml:6: unknown section `reciever`, expected one of the sections clusters, policies, receivers, maintenance, role_bindings, connectors, clients
          cause: files/a.yaml:10: receiver r: kind: expected one of `webhook`, `alertmanager`, `slack`, `teams`, `pagerduty`, `email`, `watchdog`
          cause: files/a.yaml:11: receiver r: password: a secret must be {file: PATH}, {env: NAME} or stored
          cause: files/a.yaml:12: receiver s: missing field `kind`
          cause: files/a.yaml:13: policies must have each name as a key, with its settings
          cause: files/a2.yaml:3: unclosed bracket '['
          cause: files/b.json:3: duplicate key
          cause: files/sub/c.csv:5: cluster b: it is also defined at files/a.yaml:5
          cause: files/sub/c.csv:6: cluster c: muted: "perhaps" must be yes or no
          cause: files/sub/c.csv:7: the row has no ID
          cause: files/sub/c.csv:8: cluster d: the row has more cells than the header: put cells with the delimiter in quotes
    "#]].assert_eq(&run(&cli, "diff -R -f files ./files/a.yaml", "", 2).err);
    assert!(!run(&cli, "apply -f files", "", 2).err.contains("c.csv"));
    assert!(run(&cli, "apply -f -", "policies:\n", 2).err.contains("write policies: {} for no"));
    write(&cli, "tree/a.yaml", "policies: {}");
    write(&cli, "tree/more/b.yaml", "policies: {}");
    assert!(run(&cli, "diff --prune -f tree", "", 2).err.contains("tree/more/b.yaml is not read"));
    for line in ["diff --prune -R -f tree", "diff --prune -f tree tree/more"] {
        assert!(!run(&cli, line, "", 2).err.contains("is not read"), "{line}");
    }
    assert!(run(&cli, "apply -f -", "# nothing", 2).err.contains("no sections"));
    assert!(run(&cli, "apply -f missing.yaml", "", 2).err.contains("cannot read missing.yaml"));
    // An error is not a difference: this command line has no server.
    run(&cli, "diff -f -", "clusters: {}", 2);
}

#[test]
fn the_published_schema_is_that_of_the_code() {
    let schema = Cli::new().ok(&["export", "--schema"]);
    expect_file!["../../../docs/reference/apply.schema.json"].assert_eq(&schema);
}

#[test]
fn what_could_be_misread_is_an_error() {
    let cli = Cli::new();
    for (text, problem) in [
        (
            "policies:\n  ä: {selector: team=hr,tier=test, principals: [], roles: []}",
            ":2: a key has no value",
        ),
        ("clusters: {a: {labels: {team=data}}}", ":1: a key has no value"),
        ("policies: {p: {all: true, until: ''}}", "until: this key has no value"),
        ("policies: {p: {all: true, project: ' '}}", "project: this key has no value"),
        ("id,region,Teir\na,us,test\n", "name it tier"),
        ("id,labels,label:team\na,team=hr,lab\n", ":2: cluster a: the label \"team\" has several"),
        ("connectors: {a: {config: {orgs: [{bindPW: a,hush}]}}}", ":1: a key has no value"),
        ("clusters:\n  a:\n    teir:\n", ":3: cluster a: teir: unknown field"),
        ("receivers:\n  a:\n    selector: !legacy\n    kind: slack", "must be in quotes"),
        ("clusters: {a: {tier: !!map x}}", "standard input:1: "),
        ("id,region,notes\na,us,\"19 inch\nb,us,x\n", ":2: a cell starts with a quote"),
        ("id,region,notes\na,us,\"19 inch\nb,us,\"x\"\n", ":2: a cell starts with a quote"),
    ] {
        let error = run(&cli, "apply -f -", text, 2).err;
        assert!(error.contains(problem), "{text}: {error}");
    }
}

#[tokio::test]
async fn linked_directories_large_files_and_aliases_are_read() {
    let (replicas, _) = Replicas::start_licensed(1).await;
    replicas.client(0).wait_newest_level().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    add_clusters(&cli);
    let entries = "clusters:\n  'a' : &all {\"tier\": linked, region: }\n  b: {!!merge <<: *all, region: !!binary bm9ydGg=}\n";
    write(&cli, "config/..data/teams/hr.yaml", entries);
    for (target, link) in
        [("..data/teams", "config/teams"), (".", "config/loop"), ("gone", "config/old")]
    {
        std::os::unix::fs::symlink(target, cli.home().join(link)).unwrap();
    }
    assert!(run(&cli, "diff -R -f config", "", 2).err.contains("the link config/old is missing"));
    fs::remove_file(cli.home().join("config/old")).unwrap();
    let diff = run(&cli, "diff -R -f config", "", 1);
    assert_eq!(["linked", "north"].map(|text| diff.out.matches(text).count()), [2, 1]);
    write(&cli, "large.csv", format!("id,tier,\na,large,{}\n", "x".repeat(1 << 20)));
    assert!(run(&cli, "diff -f large.csv", "", 1).out.contains("large"));
    write(&cli, "large.csv", "x".repeat(17 << 20));
    for file in ["large.csv", "/dev/zero"] {
        assert!(run(&cli, &format!("apply -f {file}"), "", 2).err.contains("larger than 16777216"));
    }
}
