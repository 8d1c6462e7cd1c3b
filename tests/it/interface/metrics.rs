//! Metrics with their types and labels. Running replicas show most of them. Some appear only after
//! a rare event, such as a full queue, so the macros in the source code are read as well.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::runtime::telemetry::METRICS;
use regex_lite::Regex;

use super::sources::{SOURCES, captures};
use crate::support::auth::start_with_auth;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

/// The forms of each metric, such as `gauge{region,state}`. A metric should have only one.
#[derive(Default)]
struct Metrics(BTreeMap<String, BTreeSet<String>>);

impl Metrics {
    fn add(&mut self, name: &str, kind: &str, mut labels: Vec<String>) {
        labels.sort();
        self.0
            .entry(name.to_owned())
            .or_default()
            .insert(format!("{kind}{{{}}}", labels.join(",")));
    }

    /// Reads Prometheus' text format.
    fn read_scrape(&mut self, text: &str) {
        let label = Regex::new(r#"(\w+)="(?:[^"\\]|\\.)*""#).unwrap();
        let (mut name, mut kind) = ("", "");
        for line in text.lines() {
            if let Some(declared) = line.strip_prefix("# TYPE ") {
                (name, kind) = declared.split_once(' ').unwrap();
            } else if line.starts_with("muster_") && !line.starts_with(&format!("{name}_bucket")) {
                self.add(
                    name,
                    kind,
                    label.captures_iter(line).map(|it| it[1].to_owned()).collect(),
                );
            }
        }
    }

    /// Reads the macros that name their metric and its labels. Other metrics must be scraped.
    fn read_source(&mut self, text: &str) {
        let call = r#"\b(counter|gauge|histogram)!\(\s*"(\w+)"\s*(,\s*"|,?\s*\))"#;
        for groups in Regex::new(call).unwrap().captures_iter(text) {
            let mut depth = 1;
            let arguments = text[groups.get(2).unwrap().end()..].chars().take_while(|character| {
                depth += i32::from(*character == '(') - i32::from(*character == ')');
                depth > 0
            });
            self.add(&groups[2], &groups[1], captures(r#""(\w+)" =>"#, [&arguments.collect()]));
        }
    }
}

#[tokio::test]
async fn metrics_have_their_documented_types_and_labels() {
    let group = start_with_auth(2).await;
    group.client(0).heartbeat("localhost", "localhost", "2.11.6").await.unwrap();
    let with_tls = Replicas::start_with(1, Setup { api_tls: true, ..Setup::default() });
    // A failed handshake.
    drop(http::get(with_tls.replica(0).grpc, "/"));

    let mut metrics = Metrics::default();
    for text in SOURCES.iter().filter(|text| text.contains("muster_")) {
        metrics.read_source(text);
    }
    let table = || METRICS.iter().flat_map(|(_, metrics)| *metrics);
    let awaited: Vec<String> = table().map(|it| it.name.to_owned()).collect();
    wait::until_ok("all metrics", || {
        for scrape in [group.metrics(0), group.metrics(1), with_tls.metrics(0)] {
            metrics.read_scrape(&scrape);
        }
        let absent: Vec<_> = awaited.iter().filter(|it| !metrics.0.contains_key(*it)).collect();
        std::future::ready(if absent.is_empty() { Ok(()) } else { Err(format!("no {absent:?}")) })
    })
    .await;
    // The table adds a second form if its type or its labels are wrong.
    for metric in table() {
        let labels = metric.labels.iter().map(ToString::to_string).collect();
        metrics.add(metric.name, &format!("{:?}", metric.kind).to_lowercase(), labels);
        assert_eq!(metrics.0[metric.name].len(), 1, "{metric:?}: {:?}", metrics.0[metric.name]);
    }
}
