//! What a receiver or a mailbox rejects blocks nothing else, and is reported to the other receivers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{Group, slack, wait_for};
use crate::support::wait;
use crate::support::webhook_server::{Response, WebhookServer};

/// Refuses `gone@`, defers `full@`, hangs at `slow`, and rejects messages about `blocked`, until it is repaired.
#[derive(Default)]
struct MailServer {
    is_repaired: AtomicBool,
    sessions: Mutex<Vec<String>>,
}

impl MailServer {
    async fn start() -> (Arc<MailServer>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (server, url) =
            (Arc::<MailServer>::default(), format!("smtp://{}", listener.local_addr().unwrap()));
        let own = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&own).serve(stream));
            }
        });
        (server, url)
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let (read, mut write) = stream.into_split();
        write.write_all(b"220 ready\r\n").await?;
        let (mut lines, mut session, mut is_data) =
            (BufReader::new(read).lines(), String::new(), false);
        let is_broken = !self.is_repaired.load(Ordering::SeqCst);
        while let Some(line) = lines.next_line().await? {
            session += &line;
            let reply = match line.as_str() {
                "." if is_broken && session.contains("blocked") => "554 spam",
                "." => {
                    self.sessions.lock().unwrap().push(session.clone());
                    "250 queued"
                }
                _ if is_data => continue,
                "DATA" => "354 go on",
                _ if is_broken && line.contains("gone@") => "550 unknown",
                _ if is_broken && line.contains("full@") => "452 later",
                _ if is_broken && line.contains("<slow") => continue,
                _ => "250 ok",
            };
            is_data = line == "DATA";
            write.write_all(format!("{reply}\r\n").as_bytes()).await?;
        }
        Ok(())
    }

    fn wait_once(&self, to: &str, cluster: &str) {
        let count = || {
            self.sessions
                .lock()
                .unwrap()
                .iter()
                .filter(|it| it.contains(to) && it.contains(cluster))
                .count()
        };
        assert_eq!(
            wait::until(&format!("{cluster} for {to}"), || Some(count()).filter(|it| *it > 0)),
            1
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_recipient_gets_each_loss_once_whatever_the_others_do() {
    let (group, (mail, url)) = (Group::start().await, MailServer::start().await);
    let chat = group.serve(slack::API, "chat", "--min-severity critical");
    for id in ["blocked", "payroll"] {
        group.lose(id, "data").await;
    }
    wait_for(&chat, "payroll", 1);
    let add = format!("receiver create email office {url} --from m@x --min-severity critical");
    group.ok(&format!("{add} --to gone@x --to full@x --to ops@x"));
    mail.wait_once("ops@", "payroll");
    wait_for(&chat, "receiver office misses notifications", 1);
    wait::until("the refusal", || {
        group.listed("office")["failed"].to_string().contains("gone@x").then_some(())
    });
    // A delivery is recorded before the next one to the same recipient starts.
    group.lose("billing", "data").await;
    mail.wait_once("ops@", "billing");

    // A restart and a change of the recipients keep what each of them has got.
    let mut group = group;
    group.replicas.terminate(0);
    group.launch(&["a"]);
    group.ok(&format!("{add} --to ops@x --to full@x --replace"));
    mail.is_repaired.store(true, Ordering::SeqCst);
    mail.wait_once("full@", "payroll");
    wait::until("the end of the problem", || {
        if group.listed("office")["failed"].to_string().contains("554") {
            group.ok("receiver retry office");
        }
        chat.containing("works again").pop().or_else(|| chat.containing("nothing is overdue").pop())
    });
    for to in ["ops@", "full@"] {
        for id in ["blocked", "payroll"] {
            mail.wait_once(to, id);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_events_of_a_cluster_overtake_a_refused_one() {
    let group = Group::start().await;
    let hook = WebhookServer::start_with(Box::new(|request| {
        Some(Response::new(
            if request.json()["data"]["severity"] == "warning" { 400 } else { 200 },
            "",
        ))
    }));
    group.ok(&format!("receiver create webhook hook {} -l team", hook.url));
    group.lose("payroll", "data").await;
    wait::until("the refusal", || hook.requests(Some(400)).pop());
    group.ok("cluster label payroll team=web");
    let lost = wait::until("the loss", || hook.requests(Some(200)).pop()).json();
    assert_eq!(lost["data"]["severity"], "critical");
    wait::until("the skipped event", || {
        let listed = group.listed("hook");
        let failed = &listed["failed"][0];
        (failed["error"] == "HTTP status 400"
            && failed["next_attempt"].is_null()
            && listed["queue"] == 0)
            .then_some(())
    });
    wait::until("the incident", || {
        group.ok("incident list").contains("misses notifications").then_some(())
    });
    group.ok("silence create payroll --permanent");
    let end = wait::until("the end", || hook.requests(Some(200)).into_iter().nth(1)).json();
    assert_eq!(end["data"]["incident"]["labels"]["team"], "web");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_end_is_sent_after_the_repair() {
    let (group, (mail, url)) = (Group::start().await, MailServer::start().await);
    mail.is_repaired.store(true, Ordering::SeqCst);
    group.lose("payroll", "data").await;
    group.ok(&format!(
        "receiver create email office {url} --from m@x --to gone@x -l team --min-severity critical"
    ));
    mail.wait_once("gone@", "payroll");
    mail.is_repaired.store(false, Ordering::SeqCst);
    group.ok("silence create payroll --permanent");
    wait::until("the refusal", || {
        group.listed("office")["failed"].to_string().contains("550").then_some(())
    });
    mail.is_repaired.store(true, Ordering::SeqCst);
    group.ok("receiver retry office");
    mail.wait_once("[silenced]", "payroll");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_reminder_is_split() {
    let group = Group::start().await;
    for id in ["blocked", "payroll"] {
        group.lose(id, "data").await;
    }
    let hook = WebhookServer::start_with(Box::new(|request| {
        let is_refused = request.text.contains("Reminder") && request.text.contains("blocked");
        Some(Response::new(if is_refused { 400 } else { 200 }, ""))
    }));
    group.ok(&format!("receiver create webhook hook {} -l team --remind 1s", hook.url));
    wait::until("two reminders", || {
        hook.requests(Some(200))
            .into_iter()
            .filter(|request| request.text.contains("Reminder") && request.text.contains("payroll"))
            .nth(1)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_recipients_do_not_use_up_the_connections() {
    let (group, (mail, url)) = (Group::start().await, MailServer::start().await);
    let to = "slow1@x,slow2@x,slow3@x,team@x";
    group.ok(&format!(
        "receiver create email office {url} --from m@x --to {to} --min-severity critical"
    ));
    for id in ["payroll", "billing"] {
        group.lose(id, "data").await;
        mail.wait_once("team@", id);
    }
}
