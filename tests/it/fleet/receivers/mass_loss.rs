//! Many clusters with difficult names stop at once, and Slack, Teams and `PagerDuty` limit their rates.

use std::collections::BTreeSet;

use futures::future::join_all;
use serde_json::Value;

use super::pagerduty::{self, Alert, Status};
use super::{Group, Service, slack, teams};
use crate::support::wait;

/// The names of the plain ones alone need several messages.
const CLUSTERS: usize = 400;
const HOSTILE: &str = "<!channel> <@U1> @here <at>all</at> *b* [a](http://b) {{DATE(x)}} &lt; \"\\";

/// The text of a message.
type Shown = fn(&Value) -> String;

/// The start of an ID, which no other text contains.
fn marker(number: usize) -> String {
    format!("n{number:04}x")
}

/// The ID and the address.
fn cluster(number: usize) -> (String, String) {
    let long = ["&", "\"", "{", "😀", "集群", "عنقود", "e\u{301}", HOSTILE];
    let text = match long.get(number / 3) {
        Some(text) => text.repeat([1, 120 / text.chars().count(), 4000 / text.len()][number % 3]),
        None => "-production-europe-west-analytics".to_owned(),
    };
    (format!("{}{text}", marker(number)), format!("grpc://{text}"))
}

/// How often each cluster is named in the lines with this tag.
fn mentions(service: &Service, shown: Shown, tag: &str) -> Vec<usize> {
    let text = service.accepted().iter().map(shown).collect::<Vec<_>>().join("\n");
    let lines: String = text.lines().filter(|it| it.starts_with(tag)).collect();
    (0..CLUSTERS).map(|number| lines.matches(&marker(number)).count()).collect()
}

/// Waits until the alerts name all clusters, and each has the expected status.
fn wait_alerts(pager: &Service, expected: impl Fn(&Alert) -> Status) -> Vec<Alert> {
    wait::until("the alerts of PagerDuty", || {
        let alerts = pagerduty::alerts(&pager.accepted());
        let text = format!("{alerts:?}");
        let is_complete = (0..CLUSTERS).all(|number| text.contains(&marker(number)));
        (is_complete && alerts.iter().all(|it| it.status == expected(it))).then_some(alerts)
    })
}

/// Each grace period, which is a second here, has at most ten single pages and twelve shared ones.
/// The losses take as many periods as the machine has needed for the last heartbeats.
fn pages_max(alerts: &[Alert]) -> usize {
    let second = |alert: &Alert| {
        let time = alert.log[0]["timestamp"].as_str().unwrap();
        time.parse::<prost_types::Timestamp>().unwrap().seconds
    };
    let seconds: BTreeSet<i64> = alerts.iter().map(second).collect();
    (10 + 12) * seconds.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mass_loss_names_each_cluster_once_within_all_limits() {
    let group = Group::start().await;
    let flags = "--selector team=data --min-severity critical";
    let [slack, teams, pager] =
        [slack::API, teams::API, pagerduty::API].map(|api| group.serve(api, api.kind, flags));
    let wait_named = |tag: &str| {
        let chats: [(_, Shown); 2] = [(&slack, slack::shown), (&teams, teams::shown)];
        for (service, shown) in chats {
            // Teams gets only one card in 15 s.
            let counts = wait::within(wait::TIMEOUT * 2, tag, || {
                Some(mentions(service, shown, tag)).filter(|counts| !counts.contains(&0))
            });
            assert_eq!(counts, [1; CLUSTERS], "{tag}");
        }
    };

    let client = &group.replicas.client(0);
    let secrets = join_all((0..CLUSTERS).map(|number| async move {
        let (id, address) = cluster(number);
        (client.add(&id, &address).await.unwrap(), id)
    }))
    .await;
    let beat = async |clusters: &[(String, String)]| {
        let sent = clusters.iter().map(|(secret, id)| client.heartbeat(id, secret, "2.11.6"));
        assert!(join_all(sent).await.iter().all(Result::is_ok));
    };
    beat(&secrets).await;
    // The most and the longest labels. Their syntax allows no markup.
    let labels: Vec<_> = (1..32).map(|it| format!("k{it:062}=v{it:062}")).collect();
    group.ok(&format!("cluster label --text n000 --yes {}", labels.join(" ")));
    group.ok("cluster label --text grpc:// --yes team=data");
    group.ok("cluster update -l team=data --tier production --interval 1s --yes");
    wait_named("[critical]");
    let alerts = wait_alerts(&pager, |_| Status::Triggered);
    assert!(alerts.len() <= pages_max(&alerts), "{} alerts", alerts.len());

    // One cluster of a shared page is neither acknowledged nor back.
    let is_shared = |it: &&Alert| it.log.iter().any(|it| it["custom_details"]["count"] != 1);
    let shared = alerts.iter().find(is_shared).unwrap();
    let last = (0..CLUSTERS).rfind(|number| shared.names(&marker(*number))).unwrap();
    let except_last = |status| {
        move |alert: &Alert| if alert.names(&marker(last)) { Status::Triggered } else { status }
    };
    // On a busy machine, an incident of Muster itself may be resolved between the two commands.
    wait::until("the acknowledgement", || {
        let listed: Value = serde_json::from_str(&group.ok("incident list -o json")).unwrap();
        let incidents = listed["incidents"].as_array().unwrap().iter();
        let others = incidents.filter(|it| !it.to_string().contains(&marker(last)));
        let ids: Vec<String> = others.map(|it| it["id"].to_string()).collect();
        let address = group.replicas.pachd_address(0);
        let mut arguments = vec!["incident", "ack", "--address", &address];
        arguments.extend(ids.iter().map(String::as_str));
        (group.cli.run(&arguments).code == 0).then_some(())
    });
    wait_alerts(&pager, except_last(Status::Acknowledged));

    group.ok("cluster update -l team=data --interval 1h --yes");
    beat(&secrets[..last]).await;
    beat(&secrets[last + 1..]).await;
    let after_recovery = wait_alerts(&pager, except_last(Status::Resolved));
    assert_eq!(after_recovery.len(), alerts.len(), "a recovery has opened a page");
    beat(&secrets[last..=last]).await;
    assert_eq!(wait_alerts(&pager, |_| Status::Resolved).len(), alerts.len());
    wait_named("[resolved]");
}
