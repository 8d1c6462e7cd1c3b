//! Logs membership and leader changes with the names of the replicas, and records promotions and
//! removals in the audit log, because the group also makes them without a request.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_cluster::group::GroupStatus;
use muster_log::{Context, Internal, RecordCalls, ServedCall};
use muster_replica::Call;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long the audit record of a change is retried.
const AUDIT_TIMEOUT: Duration = Duration::from_mins(1);
/// In the place of the method in audit records.
const AUDITED_ACTION: &str = "membership change";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MembershipView {
    leader: Option<String>,
    /// Name and whether it votes, by id.
    members: BTreeMap<String, (String, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipEvent {
    Added,
    Promoted,
    Demoted,
    Removed,
    NewLeader,
}

impl MembershipView {
    fn new(status: GroupStatus) -> MembershipView {
        let members = status.members.into_iter();
        let members = members.map(|it| (it.member.id.to_string(), (it.member.name, it.is_voter)));
        let leader = status.leader.map(|leader| leader.to_string());
        MembershipView { leader, members: members.collect() }
    }

    /// The changes since `before`, with id and name.
    fn changes<'a>(
        &'a self,
        before: &'a MembershipView,
    ) -> Vec<(MembershipEvent, &'a str, &'a str)> {
        let mut changes = Vec::new();
        for (id, (name, votes)) in &self.members {
            let change = match (before.members.get(id), votes) {
                (None, _) => MembershipEvent::Added,
                (Some((_, false)), true) => MembershipEvent::Promoted,
                (Some((_, true)), false) => MembershipEvent::Demoted,
                (Some(_), _) => continue,
            };
            changes.push((change, id.as_str(), name.as_str()));
        }

        for (id, (name, _)) in &before.members {
            if !self.members.contains_key(id) {
                changes.push((MembershipEvent::Removed, id.as_str(), name.as_str()));
            }
        }

        if self.leader != before.leader
            && let Some(id) = &self.leader
            && let Some((name, _)) = self.members.get(id)
        {
            changes.push((MembershipEvent::NewLeader, id, name));
        }
        changes
    }
}

/// Checks regularly; never returns.
pub(super) async fn watch(server: &'static ServerContext) -> ! {
    let replica = &server.replica;
    let mut every = tokio::time::interval(CHECK_INTERVAL);
    let mut before: Option<MembershipView> = None;
    let mut was_ready = false;
    loop {
        every.tick().await;
        let mut now = MembershipView::new(replica.group().status());
        if let Some(before) = &before {
            for (change, id, name) in now.changes(before) {
                log_event(change, id, name);
                // A replica that catches up sees changes that were recorded long ago.
                if was_ready && let Some(resource) = audited_resource(change, id, name) {
                    let request_id = format!("membership-{change:?}-{id}");
                    tokio::spawn(audit(server, request_id, resource));
                }
            }
            // During an election, keep the last leader.
            now.leader = now.leader.or_else(|| before.leader.clone());
        }
        before = Some(now);
        was_ready = replica.unready_reason().is_none();
    }
}

/// Replicas are only added by a request, which has its own record.
fn audited_resource(change: MembershipEvent, id: &str, name: &str) -> Option<String> {
    match change {
        MembershipEvent::Promoted => Some(format!("replica {name} ({id}) promoted to voter")),
        MembershipEvent::Removed => Some(format!("replica {name} ({id}) removed")),
        MembershipEvent::Added | MembershipEvent::Demoted | MembershipEvent::NewLeader => None,
    }
}

/// Every replica proposes the same command with the same idempotency key. So there is one record,
/// also if the leader stops right after the change.
async fn audit(server: &'static ServerContext, request_id: String, resource: String) {
    let deadline = Instant::now() + AUDIT_TIMEOUT;
    let call = Call { request_id, ..Call::internal(Internal::EnterpriseService, deadline) };
    let calls = vec![ServedCall {
        caller: Some(call.caller.clone()),
        context: Some(Context { rpc: AUDITED_ACTION.to_owned(), ..Context::default() }),
        resource,
        refusal: String::new(),
        count: 1,
    }];
    let attempt = |deadline| {
        server
            .auditor
            .mailbox
            .send(Call { deadline, ..call.clone() }, RecordCalls { calls: calls.clone() })
    };
    if let Err(error) = server.replica.retry(deadline, attempt).await {
        tracing::warn!(%error, "cannot write a membership change to the audit log");
    }
}

fn log_event(change: MembershipEvent, id: &str, name: &str) {
    match change {
        MembershipEvent::Added => tracing::info!(name, id, "replica added to the group"),
        MembershipEvent::Promoted => tracing::info!(name, id, "replica promoted to voter"),
        MembershipEvent::Demoted => tracing::info!(name, id, "replica is no longer a voter"),
        MembershipEvent::Removed => tracing::info!(name, id, "replica removed from the group"),
        MembershipEvent::NewLeader => tracing::info!(name, id, "new leader"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(leader: &str, members: &[(&str, bool)]) -> MembershipView {
        let members = members
            .iter()
            .map(|(name, votes)| (format!("id-{name}"), ((*name).to_owned(), *votes)));
        let leader = Some(format!("id-{leader}")).filter(|it| it != "id-");
        MembershipView { leader, members: members.collect() }
    }

    #[test]
    fn each_event_names_its_replica() {
        let before = membership("a", &[("a", true), ("b", true), ("c", false)]);
        let after = membership("c", &[("b", false), ("c", true), ("d", false)]);
        assert_eq!(
            after.changes(&before),
            [
                (MembershipEvent::Demoted, "id-b", "b"),
                (MembershipEvent::Promoted, "id-c", "c"),
                (MembershipEvent::Added, "id-d", "d"),
                (MembershipEvent::Removed, "id-a", "a"),
                (MembershipEvent::NewLeader, "id-c", "c"),
            ]
        );
        assert_eq!(after.changes(&after), []);
        let electing = membership("", &[("b", false), ("c", true), ("d", false)]);
        assert_eq!(electing.changes(&after), []);
    }
}
