//! What people type reaches every page, table and notification unchanged.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::console_forms::Visitor;
use super::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, activate_auth, root_cli};
use crate::support::cli::Cli;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

/// Words that Muster's own sentences have too, and signs that have a meaning in pages and tables.
const WORDS: [&str; 20] = [
    "muted",
    "unmuted",
    "maintenance",
    "1500ms",
    "48h00m",
    "5m00s",
    "up to 0s",
    "90 seconds",
    "ClusterLost",
    "LOST",
    "<b>",
    "&amp;",
    "\"so\"",
    "it's",
    "(why)",
    "a: b,",
    "{}",
    "%s",
    "größer",
    "日本",
];

fn arbitrary_text(random: &mut StdRng) -> String {
    let words: Vec<&str> = WORDS.sample(random, 7).copied().collect();
    words.join(" ")
}

fn text_of(html: &str) -> String {
    let entities =
        [("&#60;", "<"), ("&#62;", ">"), ("&#34;", "\""), ("&#39;", "'"), ("&#38;", "&")];
    assert!(!html.contains("<b> "), "a quotation has become markup");
    entities.iter().fold(html.to_owned(), |text, (entity, sign)| text.replace(entity, sign))
}

fn assert_shown(text: &str, visitor: &Visitor<'_>, pages: &[&str], cli: &Cli, commands: &[&str]) {
    for page in pages {
        let shown = text_of(&visitor.get(page).text(200));
        // The audit page also has the stored record, which must not stand in for its sentence.
        let times = if *page == "/audit" { 2 } else { 1 };
        assert!(shown.matches(text).count() >= times, "{page} lacks {text:?}: {shown}");
    }
    for command in commands {
        let shown = cli.run(&command.split(' ').collect::<Vec<_>>()).out;
        assert!(shown.contains(text), "{command} lacks {text:?}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reasons_and_notes_are_quoted_exactly() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a".repeat(32)).unwrap();
    let server = Server::start(&[
        &format!("--data-key-file={}", key.path().display()),
        "--heartbeat-grace=1s",
    ]);
    let client = server.replicas.client(0);
    client.wait_newest_level().await;
    client.activate(&crate::support::authority::code()).await.unwrap();
    let secret = client.add("lost", "grpc://lost.example:1").await.unwrap();
    client.add("quiet", "grpc://quiet.example:1").await.unwrap();
    activate_auth(&client).await;
    let (cli, root) = (root_cli(&server.replicas, 0), Visitor::sign_in(&server, ROOT_TOKEN));
    let webhook = WebhookServer::start(|_| Some(200));
    webhook.add_to(&client, "hook", "").await;

    client.heartbeat("lost", &secret, "2.11.6").await.unwrap();
    cli.ok(&["cluster", "update", "lost", "--interval", "1s"]);
    let incident = wait::until("an incident", || {
        cli.run(&["incident", "list", "--cluster", "lost", "-o", "name"])
            .out
            .lines()
            .next()
            .map(str::to_owned)
    });

    for seed in 0..5 {
        let mut random = StdRng::seed_from_u64(seed);
        let reason = arbitrary_text(&mut random);
        let user = format!("u{seed}@example.com");
        cli.run(&["user", "lock", &user, "--reason", &reason, "--yes"]);
        assert_shown(
            &reason,
            &root,
            &["/audit", "/locks"],
            &cli,
            &["audit list", "user list-locks"],
        );

        let reason = arbitrary_text(&mut random);
        let name = format!("work{seed}");
        cli.ok(&[
            "silence",
            "create",
            &name,
            "--cluster=quiet",
            "--for=1h",
            "--reason",
            &reason,
            "--yes",
        ]);
        let pages = ["/audit", "/events", "/maintenance", "/cluster?id=quiet"];
        assert_shown(
            &reason,
            &root,
            &pages,
            &cli,
            &["audit list", "cluster events", "silence list"],
        );

        let note = arbitrary_text(&mut random);
        cli.ok(&["incident", "ack", &incident, "--note", &note]);
        let (page, command) =
            (format!("/incidents/{incident}"), format!("incident describe {incident}"));
        assert_shown(&note, &root, &["/events", &page], &cli, &["cluster events", &command]);
        wait::until("the notification", || {
            let messages = webhook
                .requests(Some(200))
                .into_iter()
                .map(|it| it.json()["data"]["message"].clone());
            messages.filter_map(|it| it.as_str().map(str::to_owned)).find(|it| it.contains(&note))
        });
    }
}
