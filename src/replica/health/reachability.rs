//! What a replica finds when it looks at its group from outside: at the public address, and at the
//! API ports of its peers.
//!
//! A replica that cannot serve *steps aside*: it closes its shared port, so that a proxy without health
//! checks, or a client that knows several addresses, uses another replica. It stays if those clients
//! would find no better one, because it can at least explain what is wrong.

/// What has answered at one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndpointStatus {
    /// The replica with this name is ready, and has a quorum.
    Serving(String),
    /// A replica has a quorum, but is not ready.
    Unready,
    /// A replica without a quorum, a closed port, or the error page of a proxy.
    NoService,
    Silence,
}

/// The result of one search, which a replica makes only while it has a reason to leave its clients.
#[derive(Clone, Debug, Default)]
pub struct Reachability {
    /// `None` if the group has no public address. A closed port at an address that has never worked
    /// counts as silence, because a firewall may reject this replica.
    pub public: Option<Vec<EndpointStatus>>,
    /// One for each other voter.
    pub voters: Vec<EndpointStatus>,
}

/// Whether the clients of the public address would get a better replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alternative {
    Exists,
    None,
    Unknown,
}

impl Reachability {
    pub fn has_quorum_elsewhere(&self) -> bool {
        let mut statuses = self.public.iter().flatten().chain(&self.voters);
        statuses.any(|it| matches!(it, EndpointStatus::Serving(_) | EndpointStatus::Unready))
    }

    /// The one judgement behind the alert, the status and the shared port of a replica without a leader.
    pub fn may_serve_without_this_replica(&self) -> bool {
        self.has_quorum_elsewhere() || self.may_voters_serve()
    }

    /// `is_better` judges a serving replica by its name.
    pub(super) fn alternative(&self, is_better: impl Fn(&str) -> bool) -> Alternative {
        let Some(public) = &self.public else { return Alternative::Unknown };
        if public.iter().any(|it| matches!(it, EndpointStatus::Serving(name) if is_better(name))) {
            Alternative::Exists
        } else if public.is_empty() || public.contains(&EndpointStatus::Silence) {
            Alternative::Unknown
        } else {
            Alternative::None
        }
    }

    /// For an unready replica with this name.
    pub(super) fn should_step_aside(&self, own_name: &str) -> bool {
        // Without a public address, nothing is known of who could take the clients.
        if self.public.is_none() {
            return false;
        }
        match self.alternative(|name| name != own_name) {
            Alternative::Exists => true,
            Alternative::None => false,
            Alternative::Unknown => self.may_voters_serve(),
        }
    }

    /// A replica that is cut off cannot tell that from the death of all other hosts. It assumes the
    /// former, in which case staying would fail the requests of a working group.
    fn may_voters_serve(&self) -> bool {
        let silent = self.voters.iter().filter(|it| **it == EndpointStatus::Silence).count();
        let all_voters = self.voters.len() + 1;
        silent > all_voters / 2
            || self.voters.iter().any(|it| matches!(it, EndpointStatus::Serving(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::EndpointStatus::{NoService, Serving, Silence};
    use super::*;

    #[test]
    fn a_replica_steps_aside_only_if_its_clients_may_find_a_better_one() {
        let b = || Serving("b".to_owned());
        for (situation, public, voters, steps_aside, has_quorum) in [
            ("cut off, behind a proxy", Some(vec![b()]), [Silence, Silence], true, true),
            ("dead hosts, behind a proxy", Some(vec![NoService]), [Silence, Silence], false, false),
            ("alone in its balancer", Some(vec![NoService]), [b(), b()], false, true),
            ("cut off, with DNS", Some(vec![NoService, Silence]), [Silence, Silence], true, false),
            ("stopped peers, no route", Some(vec![Silence]), [NoService, Silence], false, false),
            ("wrong key, no route", Some(vec![Silence]), [b(), NoService], true, true),
            ("no public address", None, [b(), b()], false, true),
        ] {
            let found = Reachability { public, voters: voters.into() };
            assert_eq!(found.should_step_aside("a"), steps_aside, "{situation}");
            assert_eq!(found.has_quorum_elsewhere(), has_quorum, "{situation}");
        }
    }
}
