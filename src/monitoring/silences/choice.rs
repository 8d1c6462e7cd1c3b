//! Which of the silences with one name a request means. That is never a colleague's, unless the
//! request names its author or its version.

use muster_log::{Rejection, RejectionKind};
use muster_state::fleet::silence::Silence;
use muster_state::{rejection, versions};

#[derive(Debug, Default)]
pub struct Choice {
    /// `None` stands for the caller.
    pub author: Option<String>,
    /// The version of one entry of the silence, as in a form of the console.
    pub version: Option<String>,
}

impl Choice {
    /// The chosen entries among those that go by the `name`. Fails if there is none.
    pub(super) fn find(
        &self,
        name: &str,
        named: &[Silence],
        caller: &str,
    ) -> Result<Vec<Silence>, Rejection> {
        if let Some(version) = &self.version {
            return find_version(named, version);
        }

        let found: Vec<Silence> =
            named.iter().filter(|it| self.has_author_of(it, caller)).cloned().collect();
        if found.is_empty() {
            return Err(rejection::with_subject(RejectionKind::MaintenanceUnknown, name));
        }
        Ok(found)
    }

    pub(super) fn has_author_of(&self, silence: &Silence, caller: &str) -> bool {
        match &self.author {
            Some(author) => silence.author == *author,
            None => silence.may_belong_to(caller),
        }
    }
}

/// An immediate silence has several entries if its clusters have different ends or reasons.
fn find_version(named: &[Silence], version: &str) -> Result<Vec<Silence>, Rejection> {
    let Some(entry) = named.iter().find(|it| versions::of(&it.record()) == version) else {
        return Err(rejection::with_subject(RejectionKind::VersionDiffers, "silence"));
    };
    let is_same_silence = |it: &&Silence| {
        it.has_name_of(entry)
            && it.author == entry.author
            && it.is_immediate() == entry.is_immediate()
    };
    Ok(named.iter().filter(is_same_silence).cloned().collect())
}
