//! Refuses to restart the replicas one at a time with a release that cannot run beside theirs.

use muster_base::release::Release;
use muster_proto::v1::GroupStatus;
use muster_state::level::FLOOR;

use crate::output::{Exit, Failure};

/// What a replica that runs says about itself.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RunningReplica {
    pub(crate) name: String,
    pub(crate) release: Release,
    /// `None` if it is not known.
    pub(crate) feature_level: Option<u32>,
}

pub(super) fn check_group(group: &GroupStatus) -> Result<(), Failure> {
    let running = group.replicas.iter().filter_map(|replica| {
        let status = replica.status.as_ref()?;
        Some(RunningReplica {
            name: replica.name.clone(),
            release: Release::parse(&status.version)?,
            feature_level: Some(status.feature_level),
        })
    });
    check(&running.collect::<Vec<_>>())
}

pub(crate) fn check(running: &[RunningReplica]) -> Result<(), Failure> {
    let current = Release::current();
    let Some(reason) = obstacle(running, current) else { return Ok(()) };
    let remedy = if running.iter().any(|it| it.release > current) {
        "use the release that the replicas run".to_owned()
    } else {
        format!(
            "upgrade to {} first and finalize that upgrade, or stop all replicas, install {current}, \
             and start them together",
            previous()
        )
    };
    let what = format!("the replicas cannot change to release {current} one at a time");
    Err(Failure::new(what).cause(reason).hint(remedy).exit(Exit::InvalidConfig))
}

fn obstacle(running: &[RunningReplica], current: Release) -> Option<String> {
    if let Some(distant) = running.iter().find(|it| !it.release.works_with(current)) {
        let RunningReplica { name, release, .. } = distant;
        return Some(format!("{name} runs {release}, which is more than one release apart"));
    }

    // Replicas of this release raise the level themselves. One that lags reports too low a level.
    let has_previous = running.iter().any(|it| it.release < current);
    let level = running.iter().filter_map(|it| it.feature_level).max()?;
    (has_previous && level < FLOOR)
        .then(|| format!("the group has feature level {level}, but {current} needs {FLOOR}"))
}

/// Each release has one feature level of its own number, and the floor is that of the previous one.
fn previous() -> String {
    format!("0.{FLOOR}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::health::tests::{group, report};

    #[test]
    fn only_the_finalized_previous_release_may_be_rolled() {
        let (previous, current) = (previous(), Release::current().to_string());
        let (previous, current) = (previous.as_str(), current.as_str());
        assert!(Release::parse(previous).unwrap().works_with(Release::current()));
        for (running, refusal) in [
            (&[][..], None),
            (&[(previous, FLOOR), (current, FLOOR)], None),
            (&[(previous, 1), (previous, FLOOR)], None),
            (&[(current, FLOOR - 1)], None),
            (&[(previous, FLOOR - 1)], Some("has feature level")),
            (&[(previous, 10), ("0.10.0", 10)], Some("runs 0.10, which is more than one")),
        ] {
            let mut replicas = vec![report("stopped", None)];
            for &(version, level) in running {
                let mut replica = report("a", Some("a"));
                let status = replica.status.as_mut().unwrap();
                status.version = version.to_owned();
                status.feature_level = level;
                replicas.push(replica);
            }
            let found = check_group(&group(replicas)).err().map(|failure| failure.summary());
            assert_eq!(found.is_some(), refusal.is_some(), "{running:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(refusal.unwrap_or_default()), "{running:?}");
        }
    }
}
