//! The console's edit forms start from the stored object. The tests send them as a browser does.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use regex_lite::Regex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use url::form_urlencoded;

use super::console_forms::Visitor;
use super::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, activate_auth};
use crate::support::webhook_server::WebhookServer;

const ROUNDS: usize = 12;
const KEYS: [&str; 4] = ["tier", "region", "team", "example.com/unused"];
const TERMS: [&str; 7] = [
    "KEY=staging",
    "KEY == production",
    "KEY in (staging, other)",
    "KEY!=other",
    "KEY notin (a,b)",
    "KEY",
    "!KEY",
];

const RECEIVER_FORM: &str = "/notifications/edit?name=chat";
const POLICY_FORM: &str = "/policies/edit?policy=readers";
const PLANNED_FORM: &str = "/maintenance/edit?name=planned";
const RECURRING_FORM: &str = "/maintenance/edit?name=weekly";
const OTHER_FORMS: [&str; 3] =
    ["/maintenance/edit?name=listed", "/cluster/edit?id=a", "/access/roles?principal=group:staff"];

/// What a browser would send for the last form of a page.
#[derive(Debug)]
struct Entries(Vec<(String, String)>);

fn first_group<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    Some(Regex::new(pattern).unwrap().captures(text)?.get(1)?.as_str())
}

fn unescape(html: &str) -> String {
    let characters = ['"', '\'', '<', '>', '&'];
    characters.into_iter().fold(html.to_owned(), |text, character| {
        text.replace(&format!("&#{};", u32::from(character)), &character.to_string())
    })
}

impl Entries {
    fn of(page: &str) -> Entries {
        let (_, form) = page.rsplit_once("<form").unwrap();
        let controls =
            r"(?s)<input[^>]*>|<button[^>]*>|<select.*?</select>|<textarea.*?</textarea>";

        let mut entries = Vec::new();
        for control in Regex::new(controls).unwrap().find_iter(form) {
            let control = control.as_str();
            let Some(name) = first_group(r#" name="([^"]*)""#, control) else { continue };
            if control.contains(r#"type="checkbox""#) && !control.ends_with(" checked>") {
                continue;
            }
            let value = first_group(r#" value="([^"]*)" selected"#, control)
                .or_else(|| first_group(r#" value="([^"]*)""#, control))
                .or_else(|| first_group(r"(?s)>(.*)</textarea>", control));
            entries.push((name.to_owned(), unescape(value.unwrap_or_default())));
        }
        Entries(entries)
    }

    fn with(mut self, name: &str, value: &str) -> Entries {
        self.0.push((name.to_owned(), value.to_owned()));
        self
    }

    fn typed(mut self, name: &str, value: &str) -> Entries {
        self.0.retain(|(other, _)| other != name);
        self.with(name, value)
    }

    fn encoded(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    /// Sends the form, and confirms its plan if the console shows one.
    fn save(&self, visitor: &Visitor<'_>, path: &str) {
        let mut response = visitor.post(path, &self.encoded());
        if response.status == 200 {
            response = visitor.post(path, &Entries::of(&response.text(200)).encoded());
        }
        response.text(303);
    }
}

/// A server with a cluster in the tier staging, and one in the tier production.
struct Fleet {
    server: Server,
    chat: WebhookServer,
    _key: NamedTempFile,
}

impl Fleet {
    async fn start() -> Fleet {
        let key = NamedTempFile::new().unwrap();
        std::fs::write(&key, "a".repeat(32)).unwrap();
        let server = Server::start(&[&format!("--data-key-file={}", key.path().display())]);
        let client = server.replicas.client(0);
        client.wait_newest_level().await;
        activate_auth(&client).await;

        let fleet = Fleet { server, chat: WebhookServer::start(|_| Some(200)), _key: key };
        for (id, tier) in [("a", "staging"), ("b,c", "production")] {
            fleet.call(
                "license_v2.API/AddCluster",
                &json!({"id": id, "address": "grpc://127.0.0.1:1"}),
            );
            let labels = json!({"team": tier});
            let change = json!({"filter": {"ids": [id]}, "tier": tier, "setLabels": labels});
            fleet.call("muster.v1.Fleet/SetAttributes", &change);
        }
        fleet
    }

    fn call(&self, rpc: &str, request: &Value) -> Value {
        self.server.ok(rpc, ROOT_TOKEN, &request.to_string())
    }

    /// Stores a receiver and a policy with the `selector`, and two silences with the `labels`.
    fn store(&self, selector: &str, labels: &str) {
        let receiver = json!({
            "name": "chat", "kind": "NOTIFICATION_RECEIVER_KIND_SLACK", "urls": [self.chat.url],
            "minSeverity": "warning", "repeat": "90s", "selector": selector,
        });
        self.call("muster.v1.Notification/Set", &json!({"receiver": receiver, "replace": true}));

        let policy = json!({
            "name": "readers", "selector": selector, "principals": ["group:R, D", "group:staff"],
            "roles": ["debugger", "repoReader"], "description": "<a> & \"b\"",
            "end": "2099-01-31T18:00:30Z",
        });
        self.call("muster.v1.Management/SetPolicy", &json!({"policy": policy}));

        self.plan_silence(
            &json!({"name": "planned", "selector": labels, "end": "2099-01-14T05:31:07.5Z"}),
        );
        let weekly = json!({
            "name": "weekly", "selector": labels, "schedule": "30 2 * * SUN,sat",
            "timeZone": "Asia/Tokyo", "duration": "100s",
        });
        self.call("muster.v1.Fleet/StartMaintenance", &json!({"window": weekly}));
    }

    fn plan_silence(&self, window: &Value) {
        let request = json!({"window": window, "startAt": "2099-01-14T04:00:00Z"});
        self.call("muster.v1.Fleet/StartMaintenance", &request);
    }

    /// The object of each form.
    fn stored(&self) -> Value {
        let list = |rpc: &str| self.call(rpc, &json!({}));
        let cluster = &self.call("muster.v1.Fleet/Describe", &json!({"id": "a"}))["cluster"];
        let server = json!({"resource": {"type": "CLUSTER"}});
        json!({
            "receiver": list("muster.v1.Notification/List")["receivers"][0]["receiver"],
            "policy": list("muster.v1.Management/ListPolicies")["policies"][0]["policy"],
            "silences": list("muster.v1.Fleet/ListSilences")["silences"],
            "cluster": [cluster["region"], cluster["tier"], cluster["labels"]],
            "roles": self.call("auth_v2.API/GetRoleBinding", &server),
        })
    }

    /// The selectors of the receiver, the policy and the silences.
    fn selectors(&self) -> Vec<Value> {
        let stored = self.stored();
        let silences = stored["silences"].as_array().unwrap();
        let objects = [&stored["receiver"], &stored["policy"]].into_iter().chain(silences);
        objects.map(|object| object["selector"].clone()).collect()
    }
}

fn arbitrary_labels(random: &mut StdRng) -> String {
    let mut terms = Vec::new();
    for _ in 0..random.random_range(0..4) {
        let key = KEYS[random.random_range(0..KEYS.len())];
        terms.push(TERMS[random.random_range(0..TERMS.len())].replace("KEY", key));
    }
    terms.join(", ")
}

#[tokio::test]
async fn saving_an_unchanged_form_changes_nothing() {
    let fleet = Fleet::start().await;
    let roles = json!({
        "resource": {"type": "CLUSTER"}, "principal": "group:staff", "roles": ["debugger", "onCall"],
    });
    fleet.call("auth_v2.API/ModifyRoleBinding", &roles);
    fleet.plan_silence(
        &json!({"name": "listed", "clusters": ["a", "b,c"], "end": "2099-01-15T00:00:00Z"}),
    );
    let root = Visitor::sign_in(&fleet.server, ROOT_TOKEN);

    let mut random = StdRng::seed_from_u64(1);
    for round in 0..ROUNDS {
        let labels = arbitrary_labels(&mut random);
        let ids = ["", "cluster:id=a", "cluster:id in (b%2Cc, a)"][round % 3];
        let selector = format!("{labels},{ids}");
        fleet.store(selector.trim_matches(','), &labels);

        let before = fleet.stored();
        for path in [RECEIVER_FORM, POLICY_FORM, PLANNED_FORM, RECURRING_FORM]
            .into_iter()
            .chain(OTHER_FORMS)
        {
            Entries::of(&root.get(path).text(200)).save(&root, path);
            assert_eq!(fleet.stored(), before, "{path} with {selector}");
        }
    }
}

#[tokio::test]
async fn a_second_box_widens_a_choice_and_an_empty_choice_needs_consent() {
    let fleet = Fleet::start().await;
    fleet.store("tier=staging", "tier=staging");
    let root = Visitor::sign_in(&fleet.server, ROOT_TOKEN);
    let paths = [RECEIVER_FORM, POLICY_FORM, PLANNED_FORM, RECURRING_FORM];
    let shown = |path: &str| Entries::of(&root.get(path).text(200));

    for path in paths {
        shown(path).with("label", "tier=production").save(&root, path);
    }
    assert_eq!(fleet.selectors(), ["tier in (production,staging)"; 4]);

    for path in paths {
        let before = fleet.selectors();
        let emptied = shown(path).typed("selector", "team=none");
        let page = root.post(path, &emptied.encoded()).text(400);
        assert!(page.contains("the new choice matches no cluster"), "{page}");
        assert_eq!(fleet.selectors(), before);

        emptied.with("consent", "yes").save(&root, path);
    }
    let selectors = fleet.selectors();
    assert!(selectors.iter().all(|it| it.as_str().unwrap().contains("team=none")), "{selectors:?}");
}
