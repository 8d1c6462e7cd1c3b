//! The one rule for settings that delete or overwrite the group's data: they take effect only while
//! most voters have them. So a replica with a mistake, or with outdated values, destroys nothing.

use super::Declared;
use super::member::SharedSettings;
use crate::Replica;

/// The shared settings of this replica and of all voters, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Votes {
    own: SharedSettings,
    /// Those of a voter that does not report are empty.
    voters: Vec<SharedSettings>,
}

impl Replica {
    pub fn votes(&self, own: SharedSettings) -> Votes {
        let status = self.group.status();
        let is_voter = status.members.iter().any(|it| it.member.id == status.me && it.is_voter);
        let peers = self.peers().into_iter().filter(|peer| peer.is_voter);
        let voters = peers.map(|peer| peer.settings).chain(is_voter.then(|| own.clone()));
        Votes { voters: voters.collect(), own }
    }
}

impl Votes {
    /// Whether most voters have this replica's value. One that is down does not count for it.
    pub fn most_share(&self, name: &str) -> bool {
        let Some(own) = value(&self.own, name).filter(|own| *own != 0) else { return false };
        self.is_majority(self.values(name).filter(|it| *it == Some(own)).count())
    }

    /// Whether every voter is known to have this replica's value.
    pub fn all_share(&self, name: &str) -> bool {
        self.most_share(name) && self.values(name).all(|it| it == value(&self.own, name))
    }

    /// Whether most voters declare the thing, with whatever values. If one declares it, those that are
    /// down count too: their return could undo a change.
    pub fn is_owned(&self, thing: &Declared) -> bool {
        let key = thing.key();
        let declaring = self.values(&key).filter(|it| it.is_some_and(|digest| digest != 0)).count();
        let unknown = self.values(&key).filter(Option::is_none).count();
        declaring > 0 && self.is_majority(declaring + unknown)
    }

    /// If not, nothing is owned.
    pub fn has_variables(&self) -> bool {
        self.voters.iter().flat_map(SharedSettings::keys).any(|name| is_variable(name))
    }

    fn values(&self, name: &str) -> impl Iterator<Item = Option<u32>> {
        self.voters.iter().map(move |settings| value(settings, name))
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.voters.len() / 2
    }
}

/// Zero if the replica has not set it, and `None` if the replica does not report.
pub(super) fn value(settings: &SharedSettings, name: &str) -> Option<u32> {
    if settings.is_empty() {
        return None;
    }
    Some(settings.get(name).copied().unwrap_or(0))
}

/// Pachyderm's variables are in upper case, and Muster's settings in lower case.
pub(super) fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A character for each voter, this replica first: its value, `-` for none, or `?` if it is down.
    fn votes(values: &str) -> Votes {
        let settings = |value: char| {
            let other = (value != '?').then(|| ("audit-age".to_owned(), 1));
            let roles = value.to_digit(10).map(|digest| (Declared::Roles.key(), digest));
            other.into_iter().chain(roles).collect::<SharedSettings>()
        };
        let voters: Vec<_> = values.chars().map(settings).collect();
        Votes { own: voters[0].clone(), voters }
    }

    #[test]
    fn a_setting_needs_most_voters() {
        for (values, takes_effect, is_owned) in [
            ("1", true, true),
            ("-", false, false),
            ("111", true, true),
            ("11-", true, true),
            ("11?", true, true),
            ("122", false, true),
            ("123", false, true),
            ("-11", false, true),
            ("1--", false, false),
            ("1-?", false, true),
            ("12?", false, true),
            ("--?", false, false),
            ("11???", false, true),
            ("1?---", false, false),
        ] {
            let votes = votes(values);
            assert_eq!(votes.most_share(&Declared::Roles.key()), takes_effect, "{values}");
            assert_eq!(votes.is_owned(&Declared::Roles), is_owned, "{values}");
        }
    }
}
