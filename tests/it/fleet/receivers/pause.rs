//! A paused receiver gets nothing, and keeps its settings.

use super::{Group, slack, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_receiver_gets_the_open_incidents_when_it_is_resumed() {
    let group = Group::start().await;
    let paused = group.serve(slack::API, "chat", "--selector team=data");
    let witness = group.serve(slack::API, "witness", "");

    group.ok("receiver pause chat");
    group.ok("receiver pause chat");
    group.ok("receiver update chat --min-severity warning");
    let listed = group.listed("chat");
    assert_eq!(listed["paused"], true);
    assert_eq!(listed["selector"], "team=data");
    assert!(group.ok("receiver list").contains("paused"));
    assert!(group.fails("receiver pause caht").contains("there is no receiver"));

    group.lose("payroll", "data").await;
    wait_for(&witness, "payroll", 1);
    assert!(paused.containing("payroll").is_empty());

    group.ok("receiver resume chat");
    wait_for(&paused, "payroll", 1);
    assert!(group.ok("receiver resume chat").contains("was not paused"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_pauses_and_resumes_a_receiver() {
    let group = Group::start().await;
    let service = group.serve(slack::API, "chat", "");

    for (field, is_paused) in [(", paused: true", true), ("", false)] {
        let document =
            format!("receivers: {{chat: {{kind: slack, urls: ['{}']{field}}}}}", service.url);
        group.ok(&format!("apply -f {} --yes", group.file("receivers.yaml", &document)));
        assert_eq!(group.listed("chat")["paused"], is_paused);
    }
}
