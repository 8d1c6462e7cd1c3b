//! Two operators in different time zones use silences.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::Timestamp;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::api::console_forms::{Visitor, between};
use crate::api::json_client::{JSON, Server};
use crate::support::auth::{
    ROOT_TOKEN, activate_auth, create_robot_token, root_cli, set_roles, use_token,
};
use crate::support::cli::{Cli, CommandOutput};
use crate::support::terminal::{at_terminal, unattended};
use crate::support::wait;

const CLUSTERS: [&str; 3] = ["a", "b", "c"];
const HOUR: i64 = 3600;

struct Operator {
    name: String,
    zone: &'static str,
    /// Hours ahead of UTC in January.
    offset: i64,
    cli: Cli,
    token: String,
}

impl Operator {
    /// `_` is a space within an argument.
    fn attempt(&self, command: &str) -> CommandOutput {
        let words: Vec<_> = command.split_whitespace().map(|word| word.replace('_', " ")).collect();
        self.cli.run(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn run(&self, command: &str) -> CommandOutput {
        let ran = self.attempt(command);
        assert_eq!(ran.code, 0, "{command}: {ran:?}");
        ran
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{command} -o json")).out).unwrap()
    }

    fn silences(&self) -> Vec<Value> {
        self.json("silence list")["silences"].as_array().unwrap().clone()
    }

    fn names(&self) -> String {
        self.run("silence list -o name").out
    }

    fn call_twice(&self, server: &Server, id: u32, method: &str, request: &Value) {
        let headers = [
            JSON,
            &format!("authorization: Bearer {}", self.token),
            &format!("muster-request-id: {id}"),
        ];
        let start = format!("POST /api/muster.v1.Fleet/{method}");
        let send = || server.send(&start, &headers, &request.to_string()).json(200);
        assert_eq!(send(), send());
    }

    /// Returns the name that the form proposes.
    fn press_silence_button(&self, server: &Server, id: &str) -> String {
        let visitor = Visitor::sign_in(server, &self.token);
        let path = format!("/cluster/silence?id={id}");
        let page = visitor.get(&path).text(200);
        let name = between(between(&page, r#"name="name""#, '>'), r#"value=""#, '"');
        visitor.submit(&path, &format!("name={name}&seconds=7200&maintenance=no"));
        name.to_owned()
    }
}

async fn start() -> (Server, [Operator; 2]) {
    let server = Server::start(&[]);
    let replicas = &server.replicas;
    let client = replicas.client(0);
    client.wait_newest_level().await;
    activate_auth(&client).await;
    let root = root_cli(replicas, 0);
    for id in CLUSTERS {
        root.ok(&["license", "add-cluster", "--id", id, "--address", "grpc://127.0.0.1:1"]);
    }

    let operator = async |robot: &str, zone, offset| {
        let name = format!("robot:{robot}");
        set_roles(&client, ROOT_TOKEN, &name, &["onCall"]).await.unwrap();
        let mut cli = Cli::connected(&replicas.pachd_address(0));
        let token = create_robot_token(&client, robot, 0).await;
        use_token(&cli, &token);
        cli.set_variable("TZ", zone);
        Operator { name, zone, offset, cli, token }
    };
    let operators =
        [operator("berlin", "Europe/Berlin", 1).await, operator("tokyo", "Asia/Tokyo", 9).await];
    (server, operators)
}

fn seconds(time: &Value) -> i64 {
    time.as_str().unwrap().parse::<Timestamp>().unwrap().seconds
}

#[tokio::test]
async fn nobody_shortens_a_colleagues_silence_by_accident() {
    let (_server, [first, script]) = start().await;
    let of_first = || {
        let mut silences = first.silences();
        silences.retain(|it| it["author"] == first.name.as_str());
        silences.iter().map(|it| (it["name"].clone(), it["end"].clone())).collect::<Vec<_>>()
    };
    first.run("silence create a --for 7d");
    first.run("silence create upgrade b --for 7d");
    first.run("silence create c --at 2099-01-31T22:00 --for 2h");
    first.run("silence create retired c --permanent");
    let before = of_first();
    assert_eq!(before.len(), 4, "{before:?}");

    for commands in [
        "create --cluster a --for 30m; end a --cluster a; end a --cluster a",
        "create a --for 30m; update a --for 10m; end a",
        "create a --permanent; update a --for 10m; end a",
        "create upgrade c --for 30m; update upgrade --for 10m; end upgrade --cluster b; end upgrade",
        "create upgrade b --for 30m; end upgrade --cluster b",
        "create retired c --permanent; end retired --cluster c",
    ] {
        for command in commands.split("; ") {
            script.run(&format!("silence {command} --yes"));
            assert_eq!(of_first(), before, "{command}");
        }
        assert_eq!(first.silences().len(), before.len(), "{commands}");
    }
    for (command, text) in [
        ("end upgrade", "--author robot:berlin"),
        ("delete c", "--author robot:berlin"),
        ("update a --for 10m", "--author robot:berlin"),
        ("end upgrade --author robot:other", "belongs to robot:berlin"),
        ("update new a --for 10m", "there is no silence"),
        ("update --cluster a --for 10m", "name of the silence is missing"),
        ("end --cluster a", "<NAME>"),
        ("create c --at 2099-01-30T22:00 --for 1h", "a colleague's planned silence"),
        ("create c --for 1h", "a colleague's planned silence"),
        ("create all --region eu --permanent", "needs one"),
        ("create b --permanent --maintenance", "a maintenance needs one"),
    ] {
        let refused = script.attempt(&format!("silence {command} --yes"));
        assert!(refused.code != 0 && refused.err.contains(text), "{command}: {refused:?}");
        assert_eq!(first.silences().len(), before.len(), "{command}");
        assert_eq!(of_first(), before, "{command}");
    }

    let mistyped = script.attempt("silence end upgarde");
    assert!(mistyped.code != 0 && !mistyped.err.contains("registered"), "{mistyped:?}");

    script.run("silence end upgrade --author robot:berlin");
    assert_eq!(of_first().len(), 3);
}

/// Times are hours from the start of 2099-01-31 in UTC.
#[derive(Clone, Debug, PartialEq)]
struct PlainSilence {
    author: String,
    clusters: BTreeSet<String>,
    /// `None` if it is running.
    start: Option<i64>,
    end: i64,
    is_maintenance: bool,
}

type PlainList = BTreeMap<String, PlainSilence>;

fn listed(operator: &Operator) -> PlainList {
    let hours = |time| (seconds(time) - seconds(&"2099-01-31T00:00:00Z".into())) / HOUR;
    let mut list = PlainList::new();
    for entry in &operator.silences() {
        let silence = PlainSilence {
            author: entry["author"].as_str().unwrap().to_owned(),
            clusters: serde_json::from_value(entry["ids"].clone()).unwrap(),
            start: (entry["running"] == false).then(|| hours(&entry["start"])),
            end: hours(&entry["end"]),
            is_maintenance: entry["maintenance"] == true,
        };
        assert_eq!(list.insert(entry["name"].as_str().unwrap().to_owned(), silence), None);
    }
    list
}

fn random_creation(random: &mut StdRng, operator: &Operator) -> (String, PlainSilence) {
    let Operator { zone, offset, .. } = operator;
    let first = random.random_range(10..16);
    let last = random.random_range(16..24);
    let at = format!("--at 2099-01-31T{first}:00");
    let (times, start, end) = match random.random_range(0..6) {
        0 => (format!("{at} --until {last}:00"), Some(first), last),
        1 => (
            format!("{at} --until {last}:00 --time-zone {zone}"),
            Some(first - offset),
            last - offset,
        ),
        2 => (format!("{at}+03:00 --until {last}:00"), Some(first - 3), last - 3),
        3 => (format!("--until 2099-01-31T{last}:00 --time-zone {zone}"), None, last - offset),
        _ => (format!("--until 2099-01-31T{last}:00"), None, last),
    };

    let count = random.random_range(1..=2);
    let ids: Vec<String> = CLUSTERS.sample(random, count).map(|id| (*id).to_owned()).collect();
    let is_maintenance = random.random();
    let arguments = format!("{} {times} --maintenance={is_maintenance}", ids.join(" "));
    let clusters = ids.into_iter().collect();
    (
        arguments,
        PlainSilence { author: operator.name.clone(), clusters, start, end, is_maintenance },
    )
}

/// Returns a command, and applies it to the plain list.
fn random_command(random: &mut StdRng, operator: &Operator, list: &mut PlainList) -> String {
    let name = format!("s{}", random.random_range(0..4));
    let Some(silence) = list.get_mut(&name) else {
        let (arguments, silence) = random_creation(random, operator);
        list.insert(name.clone(), silence);
        return format!("create {name} {arguments}");
    };

    let id = *CLUSTERS.choose(random).unwrap();
    let change = match random.random_range(0..7) {
        0 => {
            silence.end += 2;
            "--for +2h".to_owned()
        }
        1 => {
            silence.end = 20;
            "--until 2099-01-31T20:00Z".to_owned()
        }
        2 => {
            silence.is_maintenance ^= true;
            format!("--maintenance={}", silence.is_maintenance)
        }
        3 | 4 if silence.clusters.insert(id.to_owned()) => format!("--add-cluster {id}"),
        3 | 4 if silence.clusters.len() > 1 => {
            silence.clusters.remove(id);
            format!("--remove-cluster {id}")
        }
        _ => {
            list.remove(&name);
            return format!("end {name}");
        }
    };
    format!("update {name} {change}")
}

#[tokio::test]
async fn random_commands_agree_with_a_plain_list_of_silences() {
    let (server, operators) = start().await;
    let mut random = StdRng::seed_from_u64(1);
    let mut list = PlainList::new();
    for step in 0..60 {
        let operator = operators.choose(&mut random).unwrap();
        let before = list.clone();
        let command = random_command(&mut random, operator, &mut list);
        let author =
            before.get(command.split(' ').nth(1).unwrap()).map_or("", |it| it.author.as_str());
        println!("{}: {command}", operator.name);
        let is_running = |name: &str| list[name].start.is_none();
        match (step % 3, command.split(' ').collect::<Vec<_>>().as_slice()) {
            (0, ["end", name]) => Visitor::sign_in(&server, &operator.token)
                .submit(&format!("/maintenance/end?name={name}&author={author}"), ""),
            (0, ["update", name, "--for", "+2h"]) if is_running(name) => {
                Visitor::sign_in(&server, &operator.token).submit(
                    &format!("/maintenance/extend?name={name}&author={author}"),
                    "seconds=7200",
                );
            }
            (1, ["end", name]) => {
                operator.call_twice(
                    &server,
                    step,
                    "EndSilence",
                    &json!({"name": name, "author": author}),
                );
            }
            (1, ["update", name, "--for", "+2h"]) => {
                let request =
                    json!({"name": name, "author": author, "update": true, "extension": "7200s"});
                operator.call_twice(&server, step, "SetSilence", &request);
            }
            (_, ["create", ..]) => drop(operator.json(&format!("silence {command} --yes"))),
            _ => drop(operator.json(&format!("silence {command} --author {author} --yes"))),
        }
        if step % 10 == 0 {
            let id = CLUSTERS.choose(&mut random).unwrap();
            let name = operator.press_silence_button(&server, id);
            assert_eq!(operator.silences().len(), list.len() + 1);
            operator.run(&format!("silence end {name} --cluster {id}"));
        }
        assert_eq!(listed(operator), list);

        for cluster in operator.json("cluster list")["clusters"].as_array().unwrap() {
            let id = cluster["id"].as_str().unwrap();
            for (field, is_maintenance) in [("maintenance_until", true), ("muted_until", false)] {
                let running =
                    list.values().filter(|it| it.start.is_none() && it.clusters.contains(id));
                let end =
                    running.filter(|it| it.is_maintenance == is_maintenance).map(|it| it.end).max();
                let expected =
                    end.map(|hours| seconds(&"2099-01-31T00:00:00Z".into()) + hours * HOUR);
                assert_eq!(
                    cluster[field].is_string().then(|| seconds(&cluster[field])),
                    expected,
                    "{cluster}"
                );
            }
        }
    }
}

#[tokio::test]
async fn ending_by_cluster_spares_a_colleague_and_names_what_remains() {
    let (_server, [person, script]) = start().await;
    person.run("silence create a --permanent");
    script.run("silence create deployment a --for 10m");
    person.run("silence create migration a --for 8h");
    let ended = script.run("silence end deployment --cluster a");
    assert_eq!(script.names(), "a\nmigration\n");
    for name in ["migration", "a"] {
        let hint = format!("muster silence end {name} --cluster a --author robot:berlin");
        assert!(ended.err.contains(&hint), "{ended:?}");
    }

    assert_eq!(script.json("silence end a --cluster a")["clusters"], 0);
    assert_eq!(person.json("silence end a --cluster a")["clusters"], 1);
    assert_eq!(person.names(), "migration\n");
}

#[tokio::test]
async fn an_outdated_link_leads_to_the_silence_of_its_author() {
    let (server, [first, second]) = start().await;
    first.run("silence create upgrade a --for 1h");
    second.run("silence create upgrade a --for 1h");
    for (operator, query, author) in [
        (&first, "", &first.name),
        (&second, "", &second.name),
        (&first, "robot:tokyo", &second.name),
    ] {
        let path = format!("/maintenance/extend?name=upgrade&entry=outdated&author={query}");
        let page = Visitor::sign_in(&server, &operator.token).get(&path).text(200);
        assert!(page.contains(&format!("upgrade by {author}")), "{page}");
    }
}

#[tokio::test]
async fn more_time_prolongs_the_current_occurrence() {
    let (_server, [operator, _]) = start().await;
    let now = seconds(&operator.json("cluster list")["time"]);
    let start = (now - 100 * 60) / 60 * 60;
    let schedule = format!("{}_{}_*_*_*", start / 60 % 60, start / HOUR % 24);
    operator.run(&format!("silence create nightly a b --schedule {schedule} --for 2h --yes"));
    let update = |flags: &str| {
        operator.run(&format!("silence update nightly {flags} --yes"));
        let silence = operator.silences().remove(0);
        (seconds(&silence["end"]) - start, silence["duration_ms"].as_i64().unwrap() / 1000)
    };

    assert_eq!(update("--for +1h"), (3 * HOUR, 2 * HOUR));
    assert_eq!(update("--reason late"), (3 * HOUR, 2 * HOUR));
    let end = Timestamp { seconds: start + 5 * HOUR, nanos: 0 };
    assert_eq!(update(&format!("--until {end}")), (5 * HOUR, 2 * HOUR));
    assert_eq!(update("--for 3h"), (5 * HOUR, 3 * HOUR));
    let (end, duration) = update("--for 1h");
    assert!(start + end >= now + HOUR && duration == HOUR, "{end} {duration}");

    assert_eq!(update("--for 50m").1, 50 * 60);
    operator.run("silence end nightly");
    // If the leader changes the ended occurrence between the preview and the write, the update is refused.
    wait::until("the update", || {
        (operator.attempt("silence update nightly --for 6h --yes").code == 0).then_some(())
    });
    assert_eq!(operator.silences()[0]["running"], false);
}

#[tokio::test]
async fn a_terminal_asks_only_if_silenced_time_is_removed() {
    let (_server, [first, second]) = start().await;
    first.run("silence create a --for 6h");
    first.run("silence create move b c --at 2099-01-31T22:00 --for 4h --yes");
    first.run("silence create c --permanent");
    let before = first.silences();

    for command in [
        "update a --for 30m",
        "update move --at 2099-02-02T22:00",
        "update move --remove-cluster c",
        "update c --for 1h",
    ] {
        let shown =
            at_terminal(&second.cli, &format!("silence {command} --author robot:berlin"), || "n");
        assert!(shown.contains("robot:berlin. To keep both"), "{shown}");
    }
    assert_eq!(first.silences(), before);

    unattended(&second.cli, "silence create reboot a --for 30m");
    unattended(&second.cli, "silence update a --for +1h --author robot:berlin");
}

#[tokio::test]
async fn a_silence_without_a_name_goes_by_the_id_of_its_cluster() {
    let (server, [first, second]) = start().await;
    let mute = |operator: &Operator, id| {
        operator.call_twice(
            &server,
            id,
            "SetAttributes",
            &json!({"filter": {"ids": ["a"]}, "muted": true}),
        );
    };
    mute(&first, 1);
    assert_ne!(second.attempt("silence end a").code, 0);
    second.run("silence end a --author robot:berlin");
    assert_eq!(first.names(), "");

    mute(&second, 2);
    second.run("silence update a --reason known");
    assert_eq!(second.silences()[0]["reason"], "known");
    let root = root_cli(&server.replicas, 0);
    assert!(root.ok_with(&["apply", "-f", "-"], &root.ok(&["export"])).contains("No changes"));
}

#[tokio::test]
async fn a_script_ends_only_its_silence_of_one_cluster() {
    let (_server, [person, script]) = start().await;
    person.run("silence create migration a --for 8h");
    script.run("silence create deployment a b --for 10m --yes");

    assert_eq!(script.json("silence end deployment --cluster a")["clusters"], 1);
    assert_eq!(script.json("silence end deployment --cluster a")["clusters"], 0);
    assert_eq!(listed(&script)["deployment"].clusters, BTreeSet::from(["b".to_owned()]));

    assert_eq!(script.names(), "deployment\nmigration\n");
}
