//! The open incidents in `muster status`: one paragraph for each alert and severity.

use muster_proto::v1::{HealthFinding, IncidentCount};
use muster_system::saturating_cast;
use muster_text::escape::escape_line;
use muster_text::format_duration;
use muster_views::group_health::findings::mentions_any;
use muster_views::incident::{Incident, IncidentList, Severity};

use crate::format::relative_time::milliseconds_between;
use crate::status::StatusProblem;

/// The rest of such an alert's name says what the cluster is, such as `Unknown`.
const CLUSTER_ALERT: &str = "MusterCluster";

/// The most severe first. Takes those of the `findings` that describe an incident, and shows them with it.
pub(crate) fn incident_problems(
    response: &IncidentList,
    findings: &mut Vec<&HealthFinding>,
) -> Vec<StatusProblem> {
    response.counts.iter().map(|count| problem(count, response, findings)).collect()
}

fn describes(finding: &HealthFinding, incident: &Incident) -> bool {
    let is_named = mentions_any(finding, &incident.finding_name);
    !finding.kind.is_empty() && finding.kind == incident.finding_kind && is_named
}

fn problem(
    count: &IncidentCount,
    response: &IncidentList,
    findings: &mut Vec<&HealthFinding>,
) -> StatusProblem {
    let IncidentCount { alert, severity, incidents: total } = count;
    let severity = Severity::from(severity.as_str());
    let listed = response.incidents.iter();
    let shown: Vec<_> = listed.filter(|it| it.alert == *alert && it.severity == severity).collect();
    let more = total.saturating_sub(saturating_cast::<u64>(shown.len()));
    let more = (more > 0).then(|| format!("and {more} more"));

    let with_age = |text: &str, incident: &Incident| {
        let times = incident.opened_at.zip(response.time);
        let age = times.map_or(0, |(opened, now)| milliseconds_between(&opened, &now));
        let mut remarks = vec![format_duration(age)];
        remarks.extend(incident.failed_component.as_ref().map(|it| escape_line(it).to_string()));
        if incident.works_again {
            remarks.push("works again, not yet stable".to_owned());
        }
        if incident.acknowledgement.is_some() {
            remarks.push("acknowledged".to_owned());
        }
        format!("{} ({})", escape_line(text), remarks.join(", "))
    };
    let text = if let Some(state) = alert.strip_prefix(CLUSTER_ALERT) {
        let is_down = !shown.is_empty() && shown.iter().all(|it| it.failed_component.is_some());
        let state = if is_down { "Down" } else { state };
        let names: Vec<_> = shown.iter().map(|it| with_age(&it.subject, it)).chain(more).collect();
        format!("{severity}: {}: {}", clusters_text(*total, state), names.join(", "))
    } else {
        let lines = shown.iter().map(|it| {
            let mut line = format!("{severity}: {}", with_age(&it.heading(), it));
            for finding in findings.extract_if(.., |finding| describes(finding, it)) {
                line.extend(["; ", &finding.text]);
            }
            line
        });
        lines.chain(more).collect::<Vec<_>>().join("\n")
    };

    let command = match shown.as_slice() {
        [only] if only.id != 0 => format!("muster incident describe {}", only.id),
        _ => "muster incident list".to_owned(),
    };
    StatusProblem { text, command }
}

/// Such as `2 clusters are UNKNOWN`, in the words of `muster incident list`.
fn clusters_text(count: u64, state: &str) -> String {
    let (clusters, are) = if count == 1 { ("cluster", "is") } else { ("clusters", "are") };
    match state {
        "Rejected" => format!("{count} {clusters} sent a WRONG SECRET"),
        _ => format!("{count} {clusters} {are} {}", state.to_uppercase()),
    }
}
