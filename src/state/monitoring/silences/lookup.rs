//! Finds the silences that a caller means.

use crate::fleet::silence::Silence;
use crate::versions;

/// How a request names its silences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference<'a> {
    /// By a name, and the version of one entry, as in a form of the console.
    Version(&'a str),
    /// By a name, in order to change one silence. A new start or selector suits a planned one.
    Change { suits_planned: bool },
    /// By a name, in order to end what goes by it.
    End,
    /// Only by a cluster, as at the end of a deployment.
    Cluster,
    /// By the ID of a cluster in place of a name, which is how lists show a silence without a name.
    ClusterAsName,
}

/// The `candidates` are the entries that go by the name, or the cluster's running immediate
/// silences. The caller's own silences come first in every case.
pub fn find_meant<'a>(
    candidates: &'a [Silence],
    reference: Reference<'_>,
    caller: &str,
) -> Vec<&'a Silence> {
    let all = || candidates.iter();
    let may_be_own = |it: &Silence| it.may_belong_to(caller);
    // An immediate silence has several entries if its clusters have different ends or reasons.
    let are_one = |a: &Silence, b: &Silence| {
        let has_same_author = a.author == b.author || (may_be_own(a) && may_be_own(b));
        a.has_name_of(b) && a.is_immediate() == b.is_immediate() && has_same_author
    };

    match reference {
        Reference::Version(version) => {
            let Some(entry) = all().find(|it| versions::of(&it.record()) == version) else {
                return Vec::new();
            };
            all().filter(|it| are_one(it, entry) && it.author == entry.author).collect()
        }
        Reference::Change { suits_planned } => {
            let best = all().min_by_key(|it| {
                let is_unsuited = it.is_waiting() && !suits_planned;
                (!may_be_own(it), it.name.is_empty(), is_unsuited, it.is_immediate())
            });
            all().filter(|it| best.is_some_and(|best| are_one(it, best))).collect()
        }
        Reference::End => {
            let has_own = all().any(may_be_own);
            let meant = all().filter(|it| may_be_own(it) || !has_own);
            meant.filter(|it| !it.name.is_empty()).collect()
        }
        Reference::Cluster | Reference::ClusterAsName => {
            let own: Vec<_> =
                all().filter(|it| it.author == caller && it.end().is_some()).collect();
            if !own.is_empty() {
                return own;
            }
            // A script may have started its maintenance with another token.
            let others =
                all().filter(|it| it.is_maintenance || reference == Reference::ClusterAsName);
            Vec::from_iter(others.max_by_key(|it| (may_be_own(it), it.is_maintenance, it.start())))
        }
    }
}
