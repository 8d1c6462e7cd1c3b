//! Notices when the name in this replica's recorded peer address disappears from the DNS.
//!
//! Open connections hide that, so the group looks healthy. But a replica that restarts then reaches no
//! peer, and a few restarts cost the quorum.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::net::address::Address;
use muster_base::net::lookup::is_unknown_name;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use tokio::net::lookup_host;

const INTERVAL: Duration = Duration::from_secs(10);
/// In a row. A tool that replaces a record may delete it for a moment.
const DENIALS_FOR_PROBLEM: u32 = 3;

#[derive(Clone, Copy, Debug)]
enum Answer {
    Found,
    NoSuchName,
    /// The DNS server has not responded, which says nothing about the name.
    Silence,
}

#[derive(Default)]
struct NameHistory {
    host: String,
    /// In some networks, only the peers can resolve the name.
    has_resolved: bool,
    denials: u32,
}

impl NameHistory {
    fn record(&mut self, answer: Answer) {
        match answer {
            Answer::Found => {
                self.has_resolved = true;
                self.denials = 0;
            }
            Answer::NoSuchName => self.denials = self.denials.saturating_add(1),
            Answer::Silence => {}
        }
    }

    fn is_lost(&self) -> bool {
        self.has_resolved && self.denials >= DENIALS_FOR_PROBLEM
    }
}

pub(super) async fn watch(server: &'static ServerContext) -> ! {
    let mut history = NameHistory::default();
    loop {
        let host = recorded_host(server).unwrap_or_default();
        if host != history.host {
            history = NameHistory { host, ..NameHistory::default() };
        }
        if !history.host.is_empty() {
            history.record(look_up(&history.host).await);
        }

        if history.is_lost() {
            let text = format!(
                "the name {} of its peer address is no longer in the DNS: publish it again before \
                 any replica restarts",
                history.host
            );
            server
                .replica
                .report(Check::OwnName, [HealthProblem::new(ProblemKind::NameLost, text)]);
        } else {
            server.replica.forget(Check::OwnName);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// None for the only member of a group, to which no peer connects.
fn recorded_host(server: &ServerContext) -> Option<String> {
    let group = server.replica.group();
    let record = group.record();
    if record.members.len() < 2 {
        return None;
    }
    match record.members.get(&group.status().me)?.member.address.parse() {
        Ok(Address::Tcp { host, .. }) => Some(host),
        _ => None,
    }
}

async fn look_up(host: &str) -> Answer {
    match lookup_host((host, 0)).await {
        Ok(_) => Answer::Found,
        Err(error) if is_unknown_name(&error) => Answer::NoSuchName,
        Err(_) => Answer::Silence,
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Found, NoSuchName, Silence};
    use super::*;

    #[test]
    fn a_name_is_lost_only_if_it_has_resolved_and_is_then_denied_repeatedly() {
        for (answers, is_lost) in [
            (&[Found, NoSuchName, NoSuchName, NoSuchName][..], true),
            (&[Found, NoSuchName, NoSuchName, NoSuchName, Silence], true),
            (&[Found, NoSuchName, NoSuchName, NoSuchName, Found], false),
            (&[Found, NoSuchName, NoSuchName, Found, NoSuchName], false),
            (&[Found, Silence, Silence, Silence, Silence], false),
            (&[NoSuchName, NoSuchName, NoSuchName, NoSuchName], false),
        ] {
            let mut history = NameHistory::default();
            for answer in answers {
                history.record(*answer);
            }
            assert_eq!(history.is_lost(), is_lost, "{answers:?}");
        }
    }
}
