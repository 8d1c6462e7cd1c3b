//! Checks of what the installation survives.

use std::collections::BTreeSet;
use std::path::{Path, absolute};

use futures::future::join_all;
use muster_actors::context::ServerContext;
use muster_backup::{BackupName, Destination, lineage};
use muster_base::net::address::Address;
use muster_base::net::resolved_endpoint::ResolvedEndpoint;
use muster_log::ManagedCluster;
use muster_proto::v1::{DoctorFinding, GroupStatus, Report};
use muster_replica::health::ProblemKind;
use muster_state::{LogTime, State};
use muster_views::group_health::findings::{SHARED_NODE, SHARED_ZONE, is_indispensable_region};
use muster_views::similar::region_in_other_case;
use muster_views::upgrade::{FINALIZE_COMMAND, PendingUpgrade};

use super::alerts::sentence;
use super::{FINDINGS_MAX, Facts, advice, clusters, warning};
use crate::services::backup::stored_in_time;

/// With a longer time between two backups, a restore loses too many locks and enrollments.
const BACKUP_GAP_SECONDS_MAX: i64 = 8 * 24 * 60 * 60;

/// A week of ordinary work shows most regressions.
const UPGRADE_TRIAL_DAYS: i64 = 7;

pub(super) fn public_address(Facts { public_address: checked, .. }: &Facts) -> Vec<DoctorFinding> {
    if checked.unreached.is_empty() {
        return Vec::new();
    }

    let unreached = checked.unreached.join("; ");
    if checked.failure.is_some() {
        return vec![advice(
            &format!("This replica no longer reaches the public address ({unreached})."),
            "If clients can still reach the public address, allow the replicas to connect to it, \
             so that they can monitor it and its certificate. If your network forbids that, use \
             --ignore public_address.",
            "",
        )];
    }
    if checked.is_reached {
        return vec![warning(
            &format!("A part of the public address does not lead to Muster ({unreached})."),
            "Repair the proxy or the host with that IP address, or remove it from the DNS.",
            "",
        )];
    }
    vec![advice(
        &format!(
            "This replica does not reach the public address ({unreached}), so nobody watches it \
             or its certificate."
        ),
        "Check the proxy and the DNS, and let the replicas connect to that address. If your network \
         forbids that, watch it by other means, and use --ignore public_address.",
        "",
    )]
}

pub(super) fn bundles(Facts { members_by_bundle, .. }: &Facts) -> Vec<DoctorFinding> {
    if members_by_bundle.len() < 2 {
        return Vec::new();
    }
    let describe =
        |(bundle, names): (&String, &Vec<String>)| format!("{bundle} on {}", names.join(", "));
    let bundles: Vec<String> = members_by_bundle.iter().map(describe).collect();
    vec![advice(
        &format!("The hosts have different bundles: {}.", bundles.join("; ")),
        "Pack the bundles from the current copy of the installation, and install them on all hosts.",
        "muster bundle installation",
    )]
}

pub(super) fn upgrade(Facts { group, now, .. }: &Facts) -> Vec<DoctorFinding> {
    Vec::from_iter(PendingUpgrade::of(group).and_then(|upgrade| upgrade_reminder(&upgrade, *now)))
}

fn upgrade_reminder(upgrade: &PendingUpgrade, now: LogTime) -> Option<DoctorFinding> {
    let days = (now.to_proto()?.seconds - upgrade.deferred_since?.seconds) / (24 * 60 * 60);
    if days < UPGRADE_TRIAL_DAYS {
        return None;
    }
    Some(advice(
        &format!(
            "The upgrade has not been finalized for {days} days, so some new features and fixes are off."
        ),
        "If the release works for you, finalize the upgrade. You cannot roll it back afterwards.",
        FINALIZE_COMMAND,
    ))
}

pub(super) fn zones(Facts { group, .. }: &Facts) -> Vec<DoctorFinding> {
    let voters: Vec<&Report> = group.replicas.iter().filter(|replica| replica.voter).collect();
    let [first, _, ..] = voters.as_slice() else { return Vec::new() };
    let is_one_zone =
        voters.iter().all(|voter| voter.zone == first.zone && voter.region == first.region);
    if !is_one_zone || first.zone.is_empty() {
        return Vec::new();
    }
    vec![advice(
        &format!("All voters are in the zone {}, so they fail together.", first.zone),
        "Move replicas to other zones, and start each with its --zone.",
        "",
    )]
}

pub(super) fn regions(facts: &Facts) -> Vec<DoctorFinding> {
    let mut found = Vec::new();
    for finding in facts.group.health.iter().flat_map(|health| &health.findings) {
        if is_indispensable_region(finding) {
            let remedy =
                "Spread the voters over three regions, such as 2+2+1. In Helm, set group.regions.";
            found.push(advice(&finding.text, remedy, "muster replica list"));
        }
    }

    let differing = ProblemKind::VariablesDiffer;
    for status in facts.group.replicas.iter().flat_map(|replica| &replica.status) {
        for (label, text) in status.notice_labels.iter().zip(&status.notices) {
            if label == differing.label() {
                found.push(advice(
                    &format!("{}: {text}", status.name),
                    differing.wording().remedy,
                    "",
                ));
            }
        }
    }
    found
}

/// Agents and replicas name their regions themselves, so no plan of a change has warned of these.
pub(super) fn region_names(Facts { state, group, .. }: &Facts) -> Vec<DoctorFinding> {
    let of_clusters = state.fleet().counts().groups().map(|(region, ..)| region);
    let of_replicas = group.replicas.iter().map(|replica| replica.region.as_str());
    let regions: BTreeSet<&str> = of_clusters.chain(of_replicas).collect();

    let mut found = Vec::new();
    for region in &regions {
        // Only later names are compared, so that a pair is reported once.
        let later = regions.iter().copied().filter(|other| other > region);
        if let Some(problem) = region_in_other_case(region, later) {
            found.push(advice(
                &sentence(problem),
                "Use one spelling for all clusters, agents and replicas of the region.",
                "muster cluster list",
            ));
        }
    }
    found.truncate(FINDINGS_MAX);
    found
}

pub(super) fn failure_domains(facts: &Facts) -> Vec<DoctorFinding> {
    let is_zone_reported = !zones(facts).is_empty();
    let mut found = Vec::new();
    for finding in facts.group.health.iter().flat_map(|health| &health.findings) {
        if finding.kind == SHARED_NODE || (finding.kind == SHARED_ZONE && !is_zone_reported) {
            // Many sites have only one or two zones, but all can have a node for each replica.
            let report = if finding.kind == SHARED_NODE { warning } else { advice };
            found.push(report(
                &finding.text,
                "Move one replica at a time. A pod needs a free node, and a volume that can be \
                 attached there. On hosts, stop the replica, and let one with the same name join \
                 from another host.",
                &finding.command,
            ));
        }
    }
    found
}

/// Those among the issuer and the license servers of managed clusters that lead to one replica.
pub(super) async fn single_addresses(state: &State, group: &GroupStatus) -> Vec<String> {
    let replicas: Vec<Address> = group.replicas.iter().filter_map(api_address).collect();
    if replicas.len() < 2 {
        return Vec::new();
    }
    let replicas = join_all(replicas.iter().map(ResolvedEndpoint::of)).await;

    let servers: BTreeSet<&str> =
        state.management().clusters().iter().filter_map(license_server).collect();
    let mut in_use: Vec<String> =
        servers.into_iter().take(FINDINGS_MAX).map(str::to_owned).collect();
    in_use.extend(state.identity().config().map(|config| config.issuer.clone()));
    let found = join_all(in_use.into_iter().map(|text| if_single(text, &replicas))).await;
    found.into_iter().flatten().collect()
}

async fn if_single(text: String, replicas: &[ResolvedEndpoint]) -> Option<String> {
    let address = Address::of_url(&text).or_else(|| text.parse().ok())?;
    ResolvedEndpoint::of(&address).await.is_one_of(replicas).then_some(text)
}

pub(super) fn api_address(replica: &Report) -> Option<Address> {
    let Ok(Address::Tcp { host, secured, .. }) = replica.peer_address.parse() else { return None };
    let port = replica.status.as_ref().map_or(0, |status| status.api_port);
    Some(Address::Tcp { host, port: port.try_into().ok()?, secured })
}

fn license_server(row: &ManagedCluster) -> Option<&str> {
    Some(&row.report.as_ref()?.observation.as_ref()?.license_server)
}

pub(super) fn addresses(Facts { state, single_addresses, .. }: &Facts) -> Vec<DoctorFinding> {
    let finding = |address: &String| {
        let rows =
            state.management().clusters().iter().filter(|row| license_server(row) == Some(address));
        let ids: Vec<String> = rows.map(|row| row.id.clone()).collect();
        if ids.is_empty() {
            return warning(
                &format!("The issuer {address} is on one replica, so all logins end with it."),
                "Change the issuer to the URL of a load balancer, and update the redirect URI at \
                 your identity provider. Agents update their clusters automatically.",
                "muster auth activate --enterprise --issuer URL/dex --redirect URL/authorization-code/callback",
            );
        }
        warning(
            &format!(
                "{address} leads to one replica, and is the license server of {}.",
                clusters(&ids)
            ),
            "Configure the agents of these clusters with the address of a load balancer in front \
             of all replicas. For a manually enrolled cluster, run this command in the directory \
             where you first ran muster cluster create, and give its agent the new credentials.",
            "muster cluster create ID --cluster PACHD --enterprise-server-address BALANCER",
        )
    };
    single_addresses.iter().map(finding).collect()
}

pub(super) fn backups(Facts { config, group, now, .. }: &Facts) -> Vec<DoctorFinding> {
    let Some(options) = &config.backups else {
        return vec![warning(
            "No backups are scheduled.",
            "Restart the replicas one at a time with a --backup-to that they share (in Helm, backup.to).",
            "",
        )];
    };

    let mut findings = Vec::new();
    if let Destination::Folder(folder) = &options.destination
        && is_inside(folder, &config.data)
    {
        findings.push(warning(
            "The backups are in the data folder, and would be lost with it.",
            "Restart the replicas one at a time with a --backup-to on other storage.",
            "",
        ));
    }

    let now = i64::try_from(now.as_seconds()).unwrap_or_default();
    let last = options.schedule.up_to(now).unwrap_or(now);
    if options.schedule.after(now).is_none_or(|next| next - last > BACKUP_GAP_SECONDS_MAX) {
        findings.push(warning(
            "Backups are more than a week apart.",
            "Restart the replicas one at a time with --backup-schedule @hourly.",
            "",
        ));
    }

    let mut labels = group
        .replicas
        .iter()
        .flat_map(|replica| &replica.status)
        .flat_map(|status| &status.problem_labels);
    if labels.any(|label| label.starts_with("backups_")) {
        findings.push(warning(
            "A backup has failed, or is missing or damaged.",
            "Follow the advice for the backup problem listed below.",
            "",
        ));
    }
    findings
}

/// Empty if the destination cannot be listed, which the check `backups` reports.
pub(super) async fn other_backups(server: &'static ServerContext) -> Vec<BackupName> {
    let Some(options) = &server.config.backups else { return Vec::new() };
    let mut newest = lineage::latest(&stored_in_time(options).await.unwrap_or_default());

    // Before its first backup, a restored group has not replaced its predecessor yet.
    let own = server.replica.group_id();
    let has_own_backup = newest.iter().any(|name| name.belongs_to(own));
    newest.retain(|name| !name.belongs_to(own));
    if !has_own_backup {
        newest.retain(|name| !lineage::precedes(*name, own));
    }
    newest
}

pub(super) fn backup_groups(Facts { other_backups, .. }: &Facts) -> Vec<DoctorFinding> {
    let finding = |newest: &BackupName| {
        let group = format!("{:016x}", newest.group);
        warning(
            &format!(
                "The destination has backups of a second group, {group}, such as {newest}. Unless \
                 that group is an unconfirmed restore, a restore of the latest backup fails."
            ),
            &format!(
                "Find out which installation writes them. If it is a test copy, stop it, and then \
                 move the files muster-*-{group}* elsewhere. Give any other group its own --backup-to."
            ),
            "",
        )
    };
    other_backups.iter().map(finding).collect()
}

fn is_inside(folder: &Path, outer: &Path) -> bool {
    absolute(folder)
        .is_ok_and(|folder| absolute(outer).is_ok_and(|outer| folder.starts_with(outer)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_deferred_upgrade_gets_a_reminder_after_a_week() {
        let start = LogTime::from_micros(1_000_000);
        let upgrade = PendingUpgrade {
            current_level: 6,
            target_level: 7,
            deferred_since: start.to_proto(),
            finalizes_at: None,
            obstacles: Vec::new(),
        };
        let after_hours =
            |hours: u64| upgrade_reminder(&upgrade, start + Duration::from_secs(hours * 3600));
        assert_eq!(after_hours(7 * 24 - 1), None);
        assert_eq!(after_hours(7 * 24).unwrap().command, "muster upgrade finalize");
    }
}
