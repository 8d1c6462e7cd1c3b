//! Reads from pachd who has access. pachd logs each request, and has none that returns all bindings. So
//! a reading costs one request for each project, each repo and each user.

use std::collections::{BTreeMap, BTreeSet};

use muster_pachyderm::auth_v2::TokenInfo;
use muster_types::v1::{AccessFacts, ClusterMember, ClusterRobot, PrincipalRoles, ResourceBinding};
use prost::Message as _;
use tonic::Status;

use crate::management::policies::{Grant, Policies};
use crate::management::{ClusterAccess, ResourcePath};
use crate::pachd::is_unsupported;

pub(super) const GROUP_PREFIX: &str = "group:";

/// Everything is sorted, so that an unchanged cluster gives the same bytes. Stops reading bindings once
/// they exceed `bytes_max`.
pub(super) async fn read(
    pachd: &dyn ClusterAccess,
    policies: &Policies,
    now_seconds: i64,
    bytes_max: usize,
) -> Result<AccessFacts, Status> {
    let mut facts = AccessFacts { has_exact_groups: true, ..AccessFacts::default() };
    let tokens = if_implemented(pachd.robot_tokens().await, "robot tokens", &mut facts.omission)?;
    facts.robots = robots(tokens, now_seconds);

    let mut bytes = 0;
    for path in resources(pachd, &mut facts.omission).await? {
        let binding = read_binding(pachd, policies, path).await?;
        bytes += binding.encoded_len();
        facts.bindings.push(binding);
        if bytes > bytes_max {
            break;
        }
    }

    facts.members = read_members(pachd, &facts.bindings, &mut facts.omission).await?;
    Ok(facts)
}

/// The cluster, its projects, and its repos.
pub(super) async fn resources(
    pachd: &dyn ClusterAccess,
    omission: &mut String,
) -> Result<Vec<ResourcePath>, Status> {
    let mut without_projects = String::new();
    let mut projects = if_implemented(pachd.projects().await, "projects", &mut without_projects)?;
    let repos = pachd.repos().await;
    if repos.is_err() {
        // A paused pachd keeps its previous report. One that never serves files gets a partial one.
        pachd.check_is_running().await?;
    }
    let mut repos = if_implemented(repos, "repos", omission)?;
    // Before version 2.5, pachd has no projects, so nothing is missing.
    if !without_projects.is_empty() && repos.iter().any(|(project, _)| !project.is_empty()) {
        *omission = without_projects;
    }
    projects.sort();
    repos.sort();
    Ok([ResourcePath::default()].into_iter().chain(projects).chain(repos).collect())
}

fn if_implemented<T>(
    found: Result<Vec<T>, Status>,
    what: &str,
    omission: &mut String,
) -> Result<Vec<T>, Status> {
    match found {
        Err(status) if is_unsupported(&status) => {
            *omission = format!("this pachd cannot list its {what}");
            Ok(Vec::new())
        }
        found => found,
    }
}

/// Keeps only the owner and the expiry of each token. pachd also lists expired ones until it deletes them.
fn robots(tokens: Vec<TokenInfo>, now_seconds: i64) -> Vec<ClusterRobot> {
    let mut robots: BTreeMap<String, ClusterRobot> = BTreeMap::new();
    for TokenInfo { subject, expiration, .. } in tokens {
        if expiration.is_some_and(|expiry| expiry.seconds <= now_seconds) {
            continue;
        }
        let robot = robots.entry(subject.clone()).or_default();
        robot.principal = subject;
        match expiration {
            Some(expiry) => robot.last_expiry = robot.last_expiry.max(expiry.seconds),
            None => robot.tokens_without_expiry += 1,
        }
    }
    robots.into_values().collect()
}

pub(super) async fn read_binding(
    pachd: &dyn ClusterAccess,
    policies: &Policies,
    path: ResourcePath,
) -> Result<ResourceBinding, Status> {
    let binding = pachd.binding_at(&path).await?;
    let (project, repo) = path;

    let mut entries = Vec::new();
    for (principal, roles) in binding {
        let is_by_agent = |role: &String| {
            let grant = Grant {
                project: project.clone(),
                principal: principal.clone(),
                role: role.clone(),
            };
            repo.is_empty() && policies.has_bound(&grant)
        };
        let (by_agent, direct) = roles.into_iter().partition(is_by_agent);
        entries.push(PrincipalRoles { principal, direct, by_agent });
    }
    entries.retain(|entry| !entry.direct.is_empty() || !entry.by_agent.is_empty());
    Ok(ResourceBinding { project, repo, entries })
}

/// Asks for the groups of each user, because pachd authorizes by those. Its list of each group's members
/// would cost fewer requests, but is wrong: a new group inherits the members of the one written before it.
async fn read_members(
    pachd: &dyn ClusterAccess,
    bindings: &[ResourceBinding],
    omission: &mut String,
) -> Result<Vec<ClusterMember>, Status> {
    let principals = bindings.iter().flat_map(|it| &it.entries).map(|entry| &entry.principal);
    let with_roles: BTreeSet<&String> =
        principals.filter(|it| it.starts_with(GROUP_PREFIX)).collect();

    let mut members = Vec::new();
    for principal in BTreeSet::from_iter(pachd.users().await?) {
        let mut groups = Vec::new();
        if !with_roles.is_empty() {
            groups = if_implemented(pachd.groups(&principal).await, "groups", omission)?;
        }
        groups.retain(|group| with_roles.contains(group));
        groups.sort();
        members.push(ClusterMember { principal, groups });
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_robot_has_its_latest_expiry_and_nothing_of_its_tokens() {
        let token = |subject: &str, seconds: Option<i64>| TokenInfo {
            subject: subject.to_owned(),
            expiration: seconds.map(|seconds| prost_types::Timestamp { seconds, nanos: 0 }),
            hashed_token: "hash".to_owned(),
        };
        let tokens = vec![
            token("robot:ci", Some(300)),
            token("robot:ci", Some(200)),
            token("robot:ci", None),
            token("robot:expired", Some(99)),
        ];
        let principal = "robot:ci".to_owned();
        assert_eq!(
            robots(tokens, 100),
            [ClusterRobot { principal, tokens_without_expiry: 1, last_expiry: 300 }]
        );
    }
}
