//! What the planner needs to know about each kind of entry.

use std::collections::BTreeMap;

use muster_identity::validation::CheckedConnector;
use muster_proto::v1::{Configuration, ConfigurationSecret};
use muster_state::State;
use muster_state::access::AccessRule;
use muster_views::configuration::{EntryProblem, Kind, Secret};
use tonic::Status;

use super::change::Outcome;
use super::leavers::Corrections;
use crate::dry_run::DryRun;
use crate::services::identity::IdentityService;

pub(super) trait Section: Kind {
    /// Who may export it.
    const READ: AccessRule;
    /// Who gets a plan that has compared the secrets. The commands have their own rules.
    const CHANGE: AccessRule;

    /// Whether the stored entry itself says that a file declares it.
    const STORES_DECLARATION: bool = false;

    /// An entry as the server has it, possibly with secrets.
    type Stored;

    /// With `STORES_DECLARATION`, whether the entry does not say so yet.
    fn lacks_declaration(_stored: &Self::Stored) -> bool {
        false
    }

    /// Takes released addresses out of the entries of the files.
    fn correct(
        _state: &State,
        _entries: &mut BTreeMap<String, Self>,
        _prunes: bool,
    ) -> Corrections {
        Corrections::default()
    }

    /// All stored entries, or at least those that these entries of the files need.
    fn list(
        run: &DryRun<'_>,
        identity: &IdentityService,
        needed: Option<&BTreeMap<String, Self>>,
    ) -> Result<BTreeMap<String, Self::Stored>, Status>;

    /// The entry that changes nothing. It has no secrets.
    fn exported(stored: &Self::Stored) -> Self;

    /// If not, neither an export nor `--prune` sees it.
    fn is_declarable(_stored: &Self::Stored) -> bool {
        true
    }

    /// Checks the entry, executes its commands in the dry run, and compares the result. The commands are
    /// discarded unless a field changes.
    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&Self::Stored>,
    ) -> Result<Outcome, EntryProblem>;

    /// What `--prune` does with an entry that no file has.
    fn prune(run: &mut DryRun<'_>, name: &str, stored: &Self::Stored) -> Result<Outcome, Status>;
}

pub(super) struct Context<'a, 'run> {
    pub(super) run: &'a mut DryRun<'run>,
    pub(super) identity: &'a IdentityService,
    pub(super) files: &'a Configuration,
    /// The caller may only read this section, so the plan must tell nothing about its secrets.
    pub(super) is_preview: bool,
    pub(super) secrets: Secrets<'a>,
    /// The keys of a cluster's entry whose values the agent has reported.
    pub(super) reported: &'a [String],
    /// The new and changed connectors, to be tested at their providers.
    pub(super) connectors: &'a mut Vec<CheckedConnector>,
}

/// The secrets of one entry.
#[derive(Clone, Copy)]
pub(super) struct Secrets<'a>(pub(super) &'a [&'a ConfigurationSecret]);

impl Secrets<'_> {
    /// None for the stored one.
    pub(super) fn read(self, secret: &Secret, field: &str) -> Result<Option<String>, EntryProblem> {
        let Some(reference) = secret.reference() else { return Ok(None) };
        match self.0.iter().find(|given| given.reference == reference) {
            Some(given) if !given.error.is_empty() => Err(EntryProblem::new(field, &given.error)),
            Some(given) if !given.value.is_empty() => Ok(Some(given.value.clone())),
            Some(_) | None => Err(EntryProblem::new(field, "the request lacks this secret")),
        }
    }
}
