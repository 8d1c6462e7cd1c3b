//! The runbooks that replicas serve and the command line prints.

use std::collections::{BTreeMap, BTreeSet};

use muster_notifications::problem::ProblemDescription;
use muster_notifications::runbook::Runbook;
use muster_replica::health::ProblemKind;
use regex_lite::Regex;

use super::console_forms::between;
use crate::support::auth::start_with_auth;
use crate::support::cli::Cli;
use crate::support::{http, wait};

#[tokio::test(flavor = "multi_thread")]
async fn every_runbook_opens_without_a_login_or_a_quorum_and_has_no_dead_link() {
    let mut replicas = start_with_auth(3).await;
    replicas.kill(1);
    replicas.kill(2);
    let port = replicas.login_port(0);
    wait::until("the loss of the leader", || {
        (replicas.metric(0, "muster_raft_has_leader")? == 0).then_some(())
    });

    let of_incidents = ProblemDescription::all().map(|problem| problem.runbook);
    let of_replicas = ProblemKind::ALL.iter().map(|kind| Runbook(kind.wording().runbook));
    let mut links: BTreeSet<String> = of_incidents
        .chain(of_replicas)
        .map(|it| format!("/console/runbooks/{}", it.name()))
        .collect();
    let rules = include_str!("../../../deploy/monitoring/alerts.rules.yml");
    let of_rules = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("runbook_url: https://git.example/muster"));
    for path in of_rules {
        // As Prometheus fills in the label.
        let paths =
            ProblemKind::ALL.iter().map(|kind| path.replace("{{ $labels.problem }}", kind.label()));
        links.extend(paths.map(|path| format!("/console{path}")));
    }

    let reference = Regex::new(r#"<(?:a href|img src)="([^"]*)""#).unwrap();
    let mut pages = BTreeMap::new();
    while let Some(link) = links.pop_first() {
        let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let page = pages.entry(path.to_owned()).or_insert_with(|| {
            let is_image = path.starts_with("/console/docs/images/");
            let response =
                http::request(port, if is_image { "HEAD" } else { "GET" }, path, &[]).unwrap();
            assert_eq!(response.status, 200, "{path}");
            assert!(!response.body.contains("<!--"), "{path}");

            let targets = reference.captures_iter(&response.body).map(|found| match &found[1] {
                heading if heading.starts_with('#') => format!("{path}{heading}"),
                target => target.to_owned(),
            });
            links.extend(
                targets.filter(|target| !target.contains("://") && target != "/console/incidents"),
            );
            response.body
        });
        assert!(anchor.is_empty() || page.contains(&format!(r#" id="{anchor}""#)), "{link}");
    }

    assert!(pages.len() > 80, "{:?}", pages.keys());
    assert!(pages.contains_key("/console/docs/CHANGELOG.md"));

    let found = http::get(port, "/console/docs?search=silence+%3Cb%3E").unwrap().body;
    assert!(found.contains("guides/silences.md#") && !found.contains("<b>"), "{found}");
    let found = http::get(port, "/console/docs?search=Backups+cannot+be+written").unwrap().body;
    assert!(between(&found, "<h2><a href=\"", '"').ends_with("#musterbackupfailing"), "{found}");
    for path in ["/console/sign-in", "/console/docs/none.md"] {
        let page = http::get(port, path).unwrap().body;
        assert!(page.contains(r#"href="/console/runbooks""#), "{page}");
    }
    for path in ["/console/runbooks/none", "/console/docs/../Cargo.toml", "/console/docs/none.png"]
    {
        assert_eq!(http::get(port, path).unwrap().status, 404, "{path}");
    }
}

#[test]
fn the_command_line_prints_a_runbook_without_a_server() {
    let cli = Cli::new();
    let printed = cli.ok(&["help", "runbook", "a-cluster-is-down"]);
    assert!(printed.starts_with("## A cluster is down") && printed.contains("etcdctl alarm list"));
    assert_eq!(cli.ok(&["runbook", "A", "cluster", "is", "down"]), printed);
    assert!(cli.ok(&["help", "runbook"]).contains("  MusterNoLeader\n"));

    let unknown = cli.run(&["help", "runbook", "full"]);
    assert!(unknown.code == 2 && unknown.err.contains("full-disk"), "{unknown:?}");
}
