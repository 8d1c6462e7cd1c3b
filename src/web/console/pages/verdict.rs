//! The answers to "is all well?", each in a few words.

use askama::Template;
use muster_proto::v1::{ClusterCount, ClusterState, GroupHealth, HealthLevel, LicenseUse};
use muster_views::fleet::STATES;

use crate::console::text::{Badge, Time, count, number, sentence, span};
use crate::console::visit::Visit;

/// The license is a warning from this time before its end.
const LICENSE_NOTICE_SECONDS: i64 = 30 * DAY_SECONDS;
const DAY_SECONDS: i64 = 24 * 60 * 60;

#[derive(Template)]
#[template(path = "console/verdict.html")]
pub(super) struct Verdict {
    pub(super) subject: &'static str,
    pub(super) url: &'static str,
    pub(super) tone: &'static str,
    pub(super) headline: String,
    pub(super) detail: String,
}

impl Verdict {
    /// `None` if the visitor may not see the replicas.
    pub(super) fn of_group(visit: &Visit, health: Option<&GroupHealth>) -> Verdict {
        let level = health.map(GroupHealth::level);
        let (tone, headline) = match level {
            Some(HealthLevel::Down) => ("bad", "Muster has no quorum"),
            _ if !visit.has_quorum => ("bad", "This replica has no quorum"),
            Some(HealthLevel::Healthy) => ("good", "Muster is healthy"),
            Some(HealthLevel::Degraded) => ("warn", "Muster is degraded"),
            Some(HealthLevel::Unspecified) | None => ("good", "Muster is available"),
        };
        let detail = health.map(|it| {
            let tolerance = match it.tolerated_failures {
                None => format!("{} are needed", it.quorum),
                Some(0) => "none may fail".to_owned(),
                Some(number) => format!("{number} may fail"),
            };
            let problem = it.problems.first().filter(|_| it.available == it.voters);
            let problem = problem.map(|it| sentence(it)).unwrap_or_default();
            format!("{} of {} voters available; {tolerance}. {problem}", it.available, it.voters)
        });
        let detail =
            detail.unwrap_or_else(|| "The role fleetViewer shows its replicas.".to_owned());
        Verdict {
            subject: "Server",
            url: "/console/replicas",
            tone,
            headline: headline.into(),
            detail,
        }
    }

    pub(super) fn of_fleet(counts: &[ClusterCount]) -> Verdict {
        let of = |state| counts.iter().filter(|it| it.state() == state).map(|it| it.clusters).sum();
        let found: Vec<(ClusterState, u64)> = STATES.into_iter().map(|it| (it, of(it))).collect();
        let (total, healthy): (u64, u64) =
            (found.iter().map(|it| it.1).sum(), of(ClusterState::Healthy));
        let others = found.iter().filter(|it| it.0 != ClusterState::Healthy && it.1 > 0);
        let others: Vec<(Badge, u64)> = others.map(|it| (Badge::of_state(it.0), it.1)).collect();
        let parts =
            others.iter().map(|it| format!("{} {}", number(it.1), it.0.text.to_lowercase()));
        let (tone, headline, detail) = match others.first() {
            _ if total == 0 => {
                ("idle", "No clusters yet".to_owned(), "None is registered.".to_owned())
            }
            None => (
                "good",
                format!("{} healthy", count(total, "cluster")),
                "No heartbeat is missing.".to_owned(),
            ),
            Some((worst, _)) => (
                worst.tone,
                format!("{} of {} healthy", number(healthy), count(total, "cluster")),
                parts.collect::<Vec<_>>().join(", ") + ".",
            ),
        };
        Verdict { subject: "Fleet", url: "/console/clusters", tone, headline, detail }
    }

    pub(super) fn of_license(visit: &Visit, license: &LicenseUse) -> Verdict {
        let left = license.expires.map_or(0, |time| visit.seconds_until(time));
        let valid = match left {
            ..DAY_SECONDS => format!("Valid for {}", span(left.unsigned_abs())),
            _ => format!("Valid for {}", count((left / DAY_SECONDS).unsigned_abs(), "day")),
        };
        let (tone, headline) = match license.state.as_str() {
            "NONE" => ("warn", "No license".to_owned()),
            "ACTIVE" if license.unregistered => ("bad", "Not in force".to_owned()),
            "ACTIVE" if left > LICENSE_NOTICE_SECONDS => ("good", valid),
            "ACTIVE" if left > 0 => ("warn", valid),
            "ACTIVE" => ("bad", "Expired, in its grace period".to_owned()),
            _ => ("bad", "Expired".to_owned()),
        };
        let used = license.max_clusters.map_or_else(
            || "no limit of clusters".to_owned(),
            |max| format!("{} of {} used", number(license.clusters), count(max, "cluster")),
        );
        let detail = match Time::exact(license.expires).text().split_once(' ') {
            _ if license.unregistered => "Muster lacks its own registration, so it refuses all users except administrators. Activate the license again.".to_owned(),
            Some((day, _)) => format!("{} {day}; {used}.", if left > 0 { "Ends" } else { "Ended" }),
            None => "Activate one before you register clusters.".to_owned(),
        };
        Verdict { subject: "License", url: "/console/license", tone, headline, detail }
    }
}
