//! Stored credentials of a receiver are sent only to the server for which they were given.

use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::webhook_server::WebhookServer;

#[tokio::test(flavor = "multi_thread")]
async fn stored_credentials_do_not_follow_a_receiver_to_another_server() {
    let cli = Cli::new();
    let file = |name: &str, text: &str| {
        let path = cli.home().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let mut replicas = Replicas::prepare(1, Setup::with_flags(&[]));
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.args(["--data-key-file", &file("key", &"a".repeat(32))]));
    replicas.wait_ready();
    replicas.client(0).wait_newest_level().await;
    let run = |line: &str| {
        let line = format!("receiver {line} --address {}", replicas.pachd_address(0));
        cli.run(&line.split_whitespace().collect::<Vec<_>>())
    };
    let ok = |line: &str| {
        let ran = run(line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
    };
    let refused = |line: &str, names: &str| {
        let message = format!(
            "the stored credentials ({names}) are not sent to another scheme, host or port: give \
             them again, or remove them with --reset-credentials"
        );
        let ran = run(line);
        assert!(ran.code == 1 && ran.err.contains(&message), "{line}: {ran:?}");
    };
    let sent_token = |server: &WebhookServer| {
        ok("test am");
        server.requests(Some(200)).pop().unwrap().headers.remove("authorization")
    };
    let [first, second] = [(); 2].map(|()| WebhookServer::start(|_| Some(200)));
    let token = format!("--bearer-token-file {}", file("token", "hush"));
    let headers = format!("--header-file {}", file("headers", "X-Key: hush\nX-Team: München"));
    let replace = "add alertmanager am --replace";
    ok(&format!("add alertmanager am {} {token} {headers}", first.url));

    for urls in [
        second.url.clone(),
        first.url.replace("http:", "https:"),
        first.url.replace("127.0.0.1", "localhost"),
        format!("{} {}", first.url, second.url),
    ] {
        refused(&format!("{replace} {urls}"), "token, headers");
    }
    refused(&format!("{replace} {} {token}", second.url), "headers");
    ok(&format!("{replace} {}/another/path", first.url));
    assert_eq!(sent_token(&first).unwrap(), "Bearer hush");
    assert_eq!(first.requests(Some(200))[0].headers["x-team"], "München");
    assert!(second.requests(Some(200)).is_empty());

    ok(&format!("{replace} {} {token} {headers}", second.url));
    assert_eq!(sent_token(&second).unwrap(), "Bearer hush");
    ok(&format!("{replace} {} --reset-credentials", first.url));
    assert_eq!(sent_token(&first), None);
    ok(&format!("{replace} {}", second.url));

    // No mail is sent, as there is no incident.
    let mail = |url: &str| format!("add email mail {url} --from a@example.com --to b@example.com");
    let url = first.url.replace("http:", "smtp:");
    ok(&format!("{} --username ops --password-file {}", mail(&url), file("password", "hush")));
    ok(&format!("{} --replace --min-severity critical", mail(&format!("{url}/"))));
    refused(&format!("{} --replace", mail(&second.url.replace("http:", "smtp:"))), "password");
}
