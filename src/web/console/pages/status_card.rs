//! The answers to "is all well?", each in a few words.

use askama::Template;
use muster_base::calendar::DAY_SECONDS;
use muster_notifications::runbook::LOST_MAJORITY;
use muster_proto::v1::{GroupHealth, HealthLevel, Liveness, LivenessCount, SummaryResponse};
use muster_state::fleet::tiers::is_production;
use muster_state::rpcs;
use muster_text::{format_seconds, rounded_seconds};
use muster_views::condition::{LIVENESSES, count_where};
use muster_views::fleet::liveness_name;
use muster_views::group_health::findings::{
    including_outside_failures, is_cut_off, is_single_point_of_failure, quorum_text,
};
use muster_views::incident::{Incident, Topic};
use muster_views::license::{License, LicenseState};

use crate::console::manual::runbook_url;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Time, Tone, count, number, sentence};
use crate::console::wording;

/// The license is a warning from this time before its end.
const LICENSE_NOTICE_SECONDS: i64 = 30 * DAY_SECONDS;

#[derive(Template)]
#[template(path = "console/status_card.html")]
pub(super) struct StatusCard {
    pub(super) subject: &'static str,
    pub(super) url: String,
    pub(super) tone: Tone,
    pub(super) headline: String,
    pub(super) detail: String,
    /// The URL of the runbook for the problem in the headline.
    pub(super) runbook: Option<String>,
}

impl StatusCard {
    /// Shows the worst of the open incidents if the card would look better than that one.
    pub(super) fn with_worst<'a>(
        mut self,
        incidents: impl Iterator<Item = &'a Incident>,
    ) -> StatusCard {
        let Some(incident) = worst_open(incidents) else { return self };
        let tone = Badge::of_severity(&incident.severity).tone;
        if tone > self.tone {
            self.tone = tone;
            self.headline = incident.heading();
            self.url.clone_from(&incident.page);
            self.detail.clear();
        } else if incident.topic == Topic::Outage || self.runbook.is_some() {
            // The advice would not fit the headline. That counts many clusters, or is about the loss of
            // the quorum, after which no incident can open.
            return self;
        }
        self.runbook = Some(runbook_url(&incident.runbook));
        self.detail = format!("{} {}", self.detail, incident.next_step);
        self
    }

    /// `health` is `None` if the visitor may not see the replicas.
    pub(super) fn of_group(context: &RequestContext, health: Option<&GroupHealth>) -> StatusCard {
        let level = health.map(|health| including_outside_failures(health.clone()).level());
        let (tone, headline) = match level {
            Some(HealthLevel::Down) if health.is_some_and(is_cut_off) => {
                (Tone::Bad, "This replica cannot reach the others")
            }
            Some(HealthLevel::Down) => (Tone::Bad, "Muster has no quorum"),
            None if !context.has_quorum => (Tone::Bad, context.quorum_problem()),
            Some(HealthLevel::Healthy) => (Tone::Good, "Muster is healthy"),
            Some(HealthLevel::Degraded) => (Tone::Warn, "Muster is degraded"),
            Some(HealthLevel::Unspecified) | None => (Tone::Good, "Muster is available"),
        };
        let detail = match health {
            Some(health) => group_detail(health),
            None => "You need the role fleetViewer to see the replicas.".to_owned(),
        };
        StatusCard {
            subject: "Server",
            url: if context.may(rpcs::REPLICA_GROUP) {
                "/console/replicas".to_owned()
            } else {
                String::new()
            },
            tone,
            headline: headline.into(),
            detail,
            runbook: (tone == Tone::Bad).then(|| runbook_url(LOST_MAJORITY.title())),
        }
    }

    /// The headline is the worst liveness that needs attention. Silenced and new clusters need none.
    pub(super) fn of_fleet(summary: &SummaryResponse) -> StatusCard {
        let counts = &summary.liveness_counts;
        let all = |liveness| count_where(counts, |it| it.liveness() == liveness);
        let is_watched = |part: &LivenessCount, liveness| {
            part.liveness() == liveness && !part.silenced && !part.is_new
        };
        let livenesses = LIVENESSES.into_iter().map(|(liveness, _)| liveness);
        let worst =
            livenesses.clone().find(|liveness| counts.iter().any(|it| is_watched(it, *liveness)));

        let (tone, headline) = match worst {
            None if summary.total == 0 => (Tone::Idle, "No clusters yet".to_owned()),
            None => (Tone::Idle, "No cluster is watched".to_owned()),
            Some(Liveness::Up) => {
                (Tone::Good, format!("{} up", count(all(Liveness::Up), "cluster")))
            }
            Some(liveness) => {
                let troubled =
                    [Liveness::Down, Liveness::Unknown].into_iter().filter(|it| all(*it) > 0);
                let parts: Vec<_> = troubled
                    .map(|it| format!("{} {}", number(all(it)), liveness_name(it)))
                    .collect();
                let is_critical =
                    counts.iter().any(|it| is_watched(it, liveness) && is_production(&it.tier));
                (
                    if is_critical { Tone::Bad } else { Badge::of_liveness(liveness).tone },
                    parts.join(" and "),
                )
            }
        };

        let has_trouble = worst.is_some_and(|it| it != Liveness::Up);
        let others = livenesses
            .filter(|it| if has_trouble { *it == Liveness::Up } else { Some(*it) != worst });
        let others = others.map(|liveness| (all(liveness), liveness_name(liveness)));
        let others = others.filter(|(clusters, _)| *clusters > 0);
        let others: Vec<_> =
            others.map(|(clusters, text)| format!("{} {text}", number(clusters))).collect();
        let mut detail = match others.as_slice() {
            [] if tone == Tone::Good => "No heartbeat is missing.".to_owned(),
            [] => format!("{} in all.", count(summary.total, "cluster")),
            others => sentence(&others.join(", ")),
        };
        let in_production =
            count_where(counts, |it| it.liveness() != Liveness::Up && is_production(&it.tier));
        if has_trouble && in_production > 0 {
            detail =
                format!("That includes {}. {detail}", count(in_production, "production cluster"));
        }
        let silenced = count_where(counts, |it| it.silenced && !it.is_new);
        if silenced > 0 {
            detail = format!("{detail} Silences cover {}.", count(silenced, "outage"));
        }
        StatusCard {
            subject: "Fleet",
            url: "/console/clusters".to_owned(),
            tone,
            headline,
            detail,
            runbook: None,
        }
    }

    /// An incident ends some seconds after a renewal. Until then, the license itself counts.
    pub(super) fn of_license<'a>(
        context: &RequestContext,
        license: &License,
        incidents: impl Iterator<Item = &'a Incident>,
    ) -> StatusCard {
        let left = license.expires.map_or(0, |time| context.seconds_until(time));
        let is_over_limit = license.max_clusters.is_some_and(|max| license.clusters > max);
        let valid = format!("Valid for {}", format_seconds(rounded_seconds(left.unsigned_abs())));
        let (tone, headline) = match &license.state {
            LicenseState::None => (Tone::Warn, "No license".to_owned()),
            LicenseState::Active if license.unregistered => (Tone::Bad, "Not in force".to_owned()),
            LicenseState::Active if left > 0 && is_over_limit => {
                (Tone::Warn, "Too many clusters".to_owned())
            }
            LicenseState::Active if left > LICENSE_NOTICE_SECONDS => (Tone::Good, valid),
            LicenseState::Active if left > 0 => (Tone::Warn, valid),
            LicenseState::Active => (Tone::Bad, "Expired, in its grace period".to_owned()),
            LicenseState::Expired => (Tone::Bad, "Expired".to_owned()),
            LicenseState::Other(state) => (Tone::Warn, wording::name(state)),
        };

        let used = license.max_clusters.map_or_else(
            || "no limit of clusters".to_owned(),
            |max| format!("{} of {} used", number(license.clusters), count(max, "cluster")),
        );
        let detail = match license.expires {
            _ if license.unregistered => "Muster lacks its own registration, so it refuses all \
                                          users except administrators. Activate the license again."
                .to_owned(),
            Some(_) => {
                let ends = if left > 0 { "Ends" } else { "Ended" };
                format!("{ends} {}; {used}.", Time::day(license.expires).text())
            }
            None => "Activate a license before you register clusters.".to_owned(),
        };
        let url = "/console/license".to_owned();
        StatusCard { subject: "License", url, tone, headline, detail, runbook: None }
            .with_worst(incidents.filter(|it| still_holds(&it.alert, license, left)))
    }
}

/// Whether an incident with this alert is true of a license with this many seconds left.
fn still_holds(alert: &str, license: &License, left: i64) -> bool {
    match alert {
        "MusterLicenseExpired" => left <= 0,
        "MusterLicenseExpiring" => (1..=LICENSE_NOTICE_SECONDS).contains(&left),
        "MusterQuotaNear" => license.max_clusters.is_some(),
        "MusterUnregistered" => license.unregistered,
        _ => true,
    }
}

fn group_detail(health: &GroupHealth) -> String {
    let problem = match health.problems.first() {
        Some(problem) if health.responding == health.voters => {
            format!("Problem: {problem}.")
        }
        _ => {
            let risk = health.findings.iter().find(|finding| is_single_point_of_failure(finding));
            risk.map_or_default(|risk| format!("But {}.", risk.text))
        }
    };
    format!("{}. {problem}", quorum_text(health, "replica"))
}

pub(super) fn worst_open<'a>(
    incidents: impl Iterator<Item = &'a Incident>,
) -> Option<&'a Incident> {
    let open = incidents.filter(|incident| incident.is_open() && !incident.works_again);
    open.min_by_key(|incident| std::cmp::Reverse(&incident.severity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_outweighs_the_incidents_of_the_earlier_license() {
        let state = LicenseState::Active;
        let license =
            License { state, expires: None, clusters: 1, max_clusters: None, unregistered: false };
        let holding = |left| {
            ["MusterLicenseExpired", "MusterLicenseExpiring"]
                .map(|it| still_holds(it, &license, left))
        };
        assert_eq!(holding(-1), [true, false]);
        assert_eq!(holding(DAY_SECONDS), [false, true]);
        assert_eq!(holding(365 * DAY_SECONDS), [false, false]);
    }
}
