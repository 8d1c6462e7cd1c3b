//! The alerts that are active in a state, in the format of Alertmanager's API v2.

use std::collections::BTreeMap;

use muster_proto::muster::log::v1::{ReceiverSettings, Severity};
use serde_json::{Value, json};

use crate::runtime::clock;
use crate::state::fleet::Cluster;
use crate::state::monitoring::evaluation;
use crate::state::monitoring::events::severity_name;
use crate::state::monitoring::sentences::{format_seconds, state_sentence};
use crate::state::monitoring::status::Status;
use crate::state::notifications::{is_in_region, is_urgent};
use crate::state::{LogTime, State};

pub(crate) const ALERTS_PATH: &str = "/api/v2/alerts";

/// How long an alert stays active if it is not sent again.
pub(crate) const VALID_SECONDS: u64 = 4 * 60;

/// Active alerts: with more clusters, most of a region has problems, which is one alert.
const ALERTS_MAX: usize = 10_000;

/// They identify an alert, so nothing in them may change while it is active.
pub(crate) type Labels = BTreeMap<&'static str, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alert {
    pub(crate) since: LogTime,
    annotations: BTreeMap<&'static str, String>,
}

impl Alert {
    fn new(summary: String, since: LogTime) -> Alert {
        Alert { since, annotations: BTreeMap::from([("summary", summary)]) }
    }

    pub(crate) fn to_json(&self, labels: &Labels, now: LogTime) -> Value {
        json!({
            "labels": labels,
            "annotations": self.annotations,
            // The group's time may be ahead.
            "startsAt": clock::rfc3339(self.since.min(now).0),
            "endsAt": clock::rfc3339(now.plus_seconds(VALID_SECONDS).0),
        })
    }
}

/// An alert that has ended.
pub(crate) fn resolved(labels: &Labels, since: LogTime, now: LogTime) -> Value {
    json!({
        "labels": labels,
        "startsAt": clock::rfc3339(since.min(now).0),
        "endsAt": clock::rfc3339(now.0),
    })
}

/// The alert that `muster notification test` sends.
pub(crate) fn sample(state: &State, now: LogTime) -> Value {
    let labels = Context { state, now }.labels("MusterTest", Severity::Info, "");
    Alert::new("this is a test of the notifications of Muster".to_owned(), now)
        .to_json(&labels, now)
}

/// All active alerts for a receiver. `now` is the group's time.
pub(crate) fn active(
    state: &State,
    settings: &ReceiverSettings,
    now: LogTime,
) -> BTreeMap<Labels, Alert> {
    let context = Context { state, now };
    let clusters = state.fleet().counts().unhealthy_after(None);
    let clusters = clusters
        .take_while(|(status, _)| *status >= Status::Missing)
        .filter_map(|(_, id)| Some((id, state.fleet().get(id)?)))
        .filter(|(_, cluster)| cluster.health.alerted && is_in_region(settings, cluster.region()))
        .filter(|(_, cluster)| is_urgent(settings, severity(cluster)))
        .map(|(id, cluster)| context.cluster_alert(id, cluster));
    let all = context.general_alerts(settings);
    all.into_iter().chain(clusters).take(ALERTS_MAX).collect()
}

fn severity(cluster: &Cluster) -> Severity {
    evaluation::severity(cluster.health.status, cluster.tier())
}

#[derive(Clone, Copy)]
struct Context<'a> {
    state: &'a State,
    now: LogTime,
}

impl Context<'_> {
    fn labels(self, name: &str, severity: Severity, region: &str) -> Labels {
        let labels = [
            ("alertname", name),
            ("severity", severity_name(severity)),
            ("region", region),
            ("muster", self.state.server().cluster_id.as_str()),
        ];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        labels.map(|(name, value)| (name, value.to_owned())).collect()
    }

    fn cluster_alert(self, id: &str, cluster: &Cluster) -> (Labels, Alert) {
        let is_lost = cluster.health.status == Status::Lost;
        let (name, missed) =
            if is_lost { ("MusterClusterLost", 3) } else { ("MusterClusterMissing", 2) };
        let mut labels = self.labels(name, severity(cluster), cluster.region());
        labels.insert("cluster_id", id.to_owned());
        if !cluster.tier().is_empty() {
            labels.insert("tier", cluster.tier().to_owned());
        }
        let missed = self.state.fleet().monitoring().silence(cluster).missed(self.now).max(missed);
        let status = cluster.health.status.name();
        let summary = format!("cluster {id} {status}: {}", state_sentence(cluster, missed));
        let mut alert = Alert::new(summary, cluster.health.since);
        let age = self.now.0.saturating_sub(cluster.last_heartbeat.0) / 1_000_000;
        alert.annotations.insert("last_heartbeat_age", format_seconds(age));
        (labels, alert)
    }

    /// Alerts that are not about one cluster.
    fn general_alerts(self, settings: &ReceiverSettings) -> Vec<(Labels, Alert)> {
        let mut alerts = Vec::new();
        if !is_urgent(settings, Severity::Critical) {
            return alerts;
        }
        let mut add = |name, region: &str, summary: String, since| {
            let labels = self.labels(name, Severity::Critical, region);
            alerts.push((labels, Alert::new(summary, since)));
        };
        let quarantine = self.state.quarantine();
        if let Some(since) = quarantine.since() {
            let summary = "the group was restored: check muster restore status, then run muster \
                           restore confirm";
            add("MusterRestoreQuarantine", "", summary.to_owned(), since);
        }
        let disconnected = self.state.fleet().monitoring().disconnected_regions();
        for (region, since) in disconnected.filter(|it| is_in_region(settings, it.0)) {
            let summary = format!("no replica in region {region} responds to the leader");
            add("MusterRegionDisconnected", region, summary, since);
        }
        let disruptions = self.state.fleet().monitoring().disruptions();
        if let Some(since) = disruptions.fleet() {
            let summary = "most clusters of the fleet have problems: check the network to Muster";
            add("MusterFleetDisrupted", "", summary.to_owned(), since);
            return alerts;
        }
        for (region, since) in disruptions.regions().filter(|it| is_in_region(settings, it.0)) {
            let place = if region.is_empty() {
                "without a region".to_owned()
            } else {
                format!("in region {region}")
            };
            let summary =
                format!("most clusters {place} have problems: check their network to Muster");
            add("MusterRegionDisrupted", region, summary, since);
        }
        alerts
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::muster::log::v1::RestoreCause;

    use super::*;
    use crate::state::restore::RestoreOptions;

    #[test]
    fn a_quarantine_is_an_alert_with_times_of_the_wall_clock() {
        let settings =
            ReceiverSettings { min_severity: Severity::Critical.into(), ..Default::default() };
        let mut state = State::default();
        let now = LogTime(1_469_918_176_000_000);
        assert_eq!(active(&state, &settings, now), BTreeMap::new());
        state.restore(RestoreOptions {
            cause: RestoreCause::Snapshot,
            index: 1,
            now,
            drop_tokens: false,
        });
        let alerts = active(&state, &settings, state.time());
        let (labels, alert) = alerts.first_key_value().unwrap();
        assert_eq!(labels["alertname"], "MusterRestoreQuarantine");
        assert!(alert.since > now, "the group's time is ahead");
        let sent = alert.to_json(labels, now);
        assert_eq!(sent["startsAt"], "2016-07-30T22:36:16Z");
        assert_eq!(sent["endsAt"], "2016-07-30T22:40:16Z");
        assert_eq!(resolved(labels, alert.since, now)["endsAt"], sent["startsAt"]);
    }
}
