//! An upgrade that is not finalized: a replica supports a higher feature level than the group uses.

use muster_proto::v1::GroupStatus;
use prost_types::Timestamp;

pub const FINALIZE_COMMAND: &str = "muster upgrade finalize";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingUpgrade {
    pub current_level: u32,
    pub target_level: u32,
    /// `None` if no replica defers the finalization.
    pub deferred_since: Option<Timestamp>,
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
        Some(PendingUpgrade { current_level, target_level, deferred_since, obstacles })
    }

    pub fn text(&self) -> String {
        let levels = format!("feature level {} of {}", self.current_level, self.target_level);
        let next_step = if self.deferred_since.is_some() {
            format!("a rollback is possible until you run {FINALIZE_COMMAND}")
        } else {
            "it is finalized automatically when all voters are upgraded".to_owned()
        };
        if self.obstacles.is_empty() {
            return format!("not finalized ({levels}); {next_step}");
        }
        format!("not finalized ({levels}; {}); {next_step}", self.obstacles.join(", "))
    }
}
