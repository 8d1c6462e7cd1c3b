//! An upgrade that is not finalized: a replica supports a higher feature level than the group uses.

use muster_proto::v1::{GroupStatus, HealthLevel};
use muster_state::LogTime;
use prost_types::Timestamp;

use crate::fleet::rfc3339;

pub const FINALIZE_COMMAND: &str = "muster upgrade finalize";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingUpgrade {
    pub current_level: u32,
    pub target_level: u32,
    /// `None` if no replica defers the finalization.
    pub deferred_since: Option<Timestamp>,
    /// When a healthy group finalizes by itself. `None` while a replica defers or prevents that.
    pub finalizes_at: Option<Timestamp>,
    /// Why the upgrade cannot be finalized now, for each replica that prevents it.
    pub obstacles: Vec<String>,
}

impl PendingUpgrade {
    pub fn of(group: &GroupStatus) -> Option<PendingUpgrade> {
        let statuses = || group.replicas.iter().filter_map(|replica| replica.status.as_ref());
        let current_level = statuses().map(|status| status.feature_level).max()?;
        let target_level = statuses().map(|status| status.supported_feature_level).max()?;
        if target_level <= current_level {
            return None;
        }

        let mut obstacles = Vec::new();
        for replica in &group.replicas {
            match &replica.status {
                Some(status) if status.supported_feature_level < target_level => {
                    obstacles.push(format!("{} runs version {}", replica.name, status.version));
                }
                None if replica.voter => {
                    obstacles.push(format!("{} does not respond", replica.name));
                }
                Some(_) | None => {}
            }
        }

        let deferrals = statuses().filter_map(|status| status.finalization_deferred_since);
        let deferred_since = deferrals.max_by_key(|since| since.seconds);
        let mut finalizes_at = None;
        if deferred_since.is_none() && obstacles.is_empty() {
            let times = statuses().filter_map(|status| status.finalizes_at);
            finalizes_at = times.max_by_key(|time| time.seconds);
        }
        Some(PendingUpgrade {
            current_level,
            target_level,
            deferred_since,
            finalizes_at,
            obstacles,
        })
    }

    pub fn text(&self) -> String {
        let levels = format!("feature level {} of {}", self.current_level, self.target_level);
        let next_step = if self.deferred_since.is_some() {
            format!("a rollback is possible until you run {FINALIZE_COMMAND}")
        } else if self.finalizes_at.is_some() {
            let time = rfc3339(self.finalizes_at);
            format!(
                "a rollback is possible until the group finalizes by itself at {time}, or as soon as it \
                 is healthy afterwards; {FINALIZE_COMMAND} does that now"
            )
        } else {
            "it waits until all voters respond with the new release, and a waiting time that has begun keeps running".to_owned()
        };
        let next_step =
            format!("{next_step}; some features and security fixes wait for the finalization");
        if self.obstacles.is_empty() {
            return format!("not finalized ({levels}); {next_step}");
        }
        format!("not finalized ({levels}; {}); {next_step}", self.obstacles.join(", "))
    }
}

/// Whether the group has an upgrade that it should finalize by itself now.
pub fn is_finalization_due(group: &GroupStatus, now: LogTime) -> bool {
    let finalizes_at = PendingUpgrade::of(group).and_then(|upgrade| upgrade.finalizes_at);
    let Some((finalizes_at, now)) = finalizes_at.zip(now.to_proto()) else { return false };

    let is_healthy =
        group.health.as_ref().is_some_and(|health| health.level() == HealthLevel::Healthy);
    is_healthy && now.seconds >= finalizes_at.seconds
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::{GroupHealth, ReplicaStatus, Report};

    use super::*;

    /// Two upgraded voters, whose times end at the seconds 100 and 200.
    fn group(health: HealthLevel, change_first: impl Fn(&mut ReplicaStatus)) -> GroupStatus {
        let mut statuses = [100, 200].map(|seconds| ReplicaStatus {
            feature_level: 1,
            supported_feature_level: 2,
            finalizes_at: LogTime::from_seconds(seconds).to_proto(),
            ..ReplicaStatus::default()
        });
        change_first(&mut statuses[0]);
        let replicas = statuses.map(|status| Report {
            voter: true,
            status: Some(status),
            ..Report::default()
        });
        let health = GroupHealth { level: health.into(), ..GroupHealth::default() };
        GroupStatus { replicas: replicas.into(), health: Some(health), ..GroupStatus::default() }
    }

    #[test]
    fn a_healthy_group_finalizes_when_the_time_of_its_last_replica_is_over() {
        let is_due = |group: GroupStatus, seconds| {
            is_finalization_due(&group, LogTime::from_seconds(seconds))
        };
        assert!(is_due(group(HealthLevel::Healthy, |_| ()), 200));
        assert!(!is_due(group(HealthLevel::Healthy, |_| ()), 199));
        assert!(!is_due(group(HealthLevel::Degraded, |_| ()), 200));

        let rolled_back = group(HealthLevel::Healthy, |status| status.supported_feature_level = 1);
        assert!(!is_due(rolled_back, 200));
        let deferred = group(HealthLevel::Healthy, |status| {
            status.finalization_deferred_since = status.finalizes_at.take();
        });
        assert!(!is_due(deferred, 200));
    }
}
