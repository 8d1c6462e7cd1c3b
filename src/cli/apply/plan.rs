//! Compares a document with the server, and checks all changes without making them.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use muster_proto::v1::Effects;
use serde::Serialize;
use serde_json::Value;
use tonic::{Code, Status};

use super::document::{Document, Section};
use super::kinds::{Context, Kind, Policy, Target, read_failure};
use super::problem::{EntryProblem, Problems, SourceLocation};
use super::request::{PARALLEL_REQUESTS, Request};
use super::secret::HIDDEN;
use super::{dry_run, narrowing, restore};
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::cluster::effects;
use crate::cluster::no_match;
use crate::output::Failure;

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// In the order of their execution.
    pub(super) changes: Vec<Change>,
    pub(super) skipped: Vec<Skipped>,
    /// Why the files cannot take full effect. That delays no other change, but fails the command.
    pub(super) shortfalls: Vec<String>,
    /// Empty with `--prune`, which deletes or skips these.
    pub(super) undeclared: Vec<Undeclared>,
    pub(super) unchanged: usize,
    /// These steps precede the changes, see [`narrowing`].
    pub(super) preparation: Vec<Change>,
    pub(super) effects: Effects,
}

/// An entry that differs from the files, and is left as it is.
#[derive(Debug, Serialize)]
pub(super) struct Skipped {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) reason: String,
}

/// An entry of the server that no file has.
#[derive(Debug, Serialize)]
pub(super) struct Undeclared {
    pub(super) kind: &'static str,
    pub(super) name: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    #[default]
    Create,
    Update,
    Delete,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Change {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) action: Action,
    pub(super) fields: Vec<FieldChange>,
    pub(super) notes: Vec<String>,
    /// The requests contain secrets, so they are never printed.
    #[serde(skip)]
    pub(super) requests: Vec<Request>,
    /// An update that removes something only because of `--prune`.
    #[serde(skip)]
    pub(super) prunes: bool,
    /// The caller may need the previous state for the other changes.
    #[serde(skip)]
    pub(super) is_last: bool,
}

/// `null` = not set.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct FieldChange {
    pub(super) field: String,
    pub(super) from: Value,
    pub(super) to: Value,
}

/// What to do with an entry. A change without fields that is no deletion has no effect.
#[derive(Debug)]
pub(super) enum Outcome {
    Change(Change),
    Skip(String),
    /// The entry is skipped for this reason, and the command fails after it has applied the others.
    Missed(String),
}

impl Change {
    pub(super) fn new(request: Request) -> Change {
        Change { requests: vec![request], ..Change::default() }
    }

    /// Adds the fields that differ. Neither value may contain a secret.
    pub(super) fn compare<T: Serialize>(mut self, old: Option<&T>, new: &T) -> Change {
        let [mut old, mut new] = [old, Some(new)].map(|entry| {
            let mut fields = BTreeMap::new();
            flatten("", serde_json::to_value(entry).unwrap_or_default(), &mut fields);
            fields
        });
        let names: BTreeSet<String> = old.keys().chain(new.keys()).cloned().collect();
        for field in names {
            let [from, to] =
                [&mut old, &mut new].map(|fields| fields.remove(&field).unwrap_or_default());
            if from != to {
                self.fields.push(FieldChange { field, from, to });
            }
        }
        self
    }

    /// Replaces the values of the fields that `is_secret` selects.
    pub(super) fn hide(&mut self, is_secret: impl Fn(&FieldChange) -> bool) {
        for change in self.fields.iter_mut().filter(|change| is_secret(change)) {
            for value in
                [&mut change.from, &mut change.to].into_iter().filter(|value| !value.is_null())
            {
                *value = HIDDEN.into();
            }
        }
    }

    /// Adds a secret that is replaced, unless the change of this field is already visible.
    pub(super) fn replace_secret(&mut self, field: &str) {
        if self.fields.iter().all(|change| change.field != field) {
            let from = HIDDEN.into();
            let to = HIDDEN.into();
            self.fields.push(FieldChange { field: field.to_owned(), from, to });
        }
    }
}

/// Nested maps become keys with dots.
fn flatten(path: &str, value: Value, into: &mut BTreeMap<String, Value>) {
    let Value::Object(fields) = value else {
        into.insert(path.to_owned(), value);
        return;
    };
    for (key, value) in fields {
        flatten(&if path.is_empty() { key } else { format!("{path}.{key}") }, value, into);
    }
}

impl Plan {
    pub(super) async fn new(
        server: &Server,
        document: &Document,
        prunes: bool,
        forces: bool,
    ) -> Result<Plan, Failure> {
        let context = Context::new(server, document, prunes, forces);
        let mut planner = Planner { context, plan: Plan::default(), problems: Problems::default() };
        let clusters = planner.section(document.clusters.as_ref()).await?;
        let policies = planner.section(document.policies.as_ref()).await?;
        planner.section(document.receivers.as_ref()).await?;
        planner.section(document.maintenance.as_ref()).await?;
        planner.section(document.role_bindings.as_ref()).await?;
        planner.section(document.connectors.as_ref()).await?;
        planner.section(document.clients.as_ref()).await?;
        let Planner { mut plan, mut problems, .. } = planner;

        plan.shortfalls
            .extend(Box::pin(no_match::unknown_ids(server, &selected_ids(document))).await);
        if document.policies.is_none() && prunes {
            plan.skipped.extend(Box::pin(policies_of_other_files(server)).await);
        }

        // A replacement exists before its predecessor is deleted.
        plan.changes.sort_by_key(|change| (change.is_last, change.action == Action::Delete));
        plan.preparation = narrowing::prepare(&mut plan.changes, &clusters, &policies);
        if document.policies.is_some() {
            Box::pin(restore::add_confirmation(server, &mut plan)).await?;
        }

        let effects = dry_run::effects(server, document, &plan, &mut problems).await;
        problems.into_result()?;
        Ok(Plan { effects: effects?, ..plan })
    }

    /// Notes do not count, as they contain times and the answers of identity providers.
    pub(super) fn is_same(&self, other: &Plan) -> bool {
        let [changes, other_changes] = [self, other].map(|plan| {
            plan.changes
                .iter()
                .map(|change| (change.kind, &change.name, change.action, &change.fields))
        });
        changes.eq(other_changes) && effects::are_same(&self.effects, &other.effects)
    }

    fn add<K: Kind>(&mut self, name: &str, action: Action, outcome: Outcome) {
        let kind = K::NOUN;
        let name = name.to_owned();
        match outcome {
            Outcome::Skip(reason) => self.skipped.push(Skipped { kind, name, reason }),
            Outcome::Missed(reason) => {
                self.shortfalls.push(format!("{kind} {name}: {reason}"));
                self.skipped.push(Skipped { kind, name, reason });
            }
            Outcome::Change(change) if change.fields.is_empty() && action != Action::Delete => {
                self.unchanged += 1;
            }
            Outcome::Change(change) => self.changes.push(Change { kind, name, action, ..change }),
        }
    }
}

/// The clusters that the policies and receivers of the files name.
fn selected_ids(document: &Document) -> Vec<String> {
    let policies = document.policies.iter().flat_map(|section| section.0.values());
    let receivers = document.receivers.iter().flat_map(|section| section.0.values());
    let lists = policies.map(|(it, _)| &it.clusters).chain(receivers.map(|(it, _)| &it.clusters));
    let ids: BTreeSet<&String> = lists.flatten().flatten().collect();
    ids.into_iter().cloned().collect()
}

/// The last file with policies may have been deleted. Or they belong to another pipeline, so they stay.
async fn policies_of_other_files(server: &Server) -> Vec<Skipped> {
    let declared =
        Policy::list(server).await.unwrap_or_default().into_iter().filter(|(_, it)| it.declared);
    let reason = "a file has declared it, but these files have no section `policies`: add `policies: {}` to delete it";
    declared
        .map(|(name, _)| Skipped { kind: Policy::NOUN, name, reason: reason.to_owned() })
        .collect()
}

struct Planner<'a> {
    context: Context<'a>,
    plan: Plan,
    problems: Problems,
}

impl Planner<'_> {
    /// Returns the stored entries, if the files have the section.
    async fn section<K: Kind>(
        &mut self,
        section: Option<&Section<K>>,
    ) -> Result<BTreeMap<String, K::Stored>, Failure> {
        let Some(Section(entries)) = section else { return Ok(BTreeMap::new()) };
        let server = self.context.server;
        let all = Box::pin(K::list_for(server, entries)).await;
        let all = all.map_err(|status| read_failure::<K>(server, &status))?;

        K::check_together(entries, &all, &mut self.problems);
        self.plan_entries(entries, &all).await?;
        if K::IS_OWNED_BY_FILES {
            self.plan_undeclared(entries, &all).await?;
        }
        Ok(all)
    }

    /// Compares the entries of the files with `all` stored ones, and checks their total number.
    async fn plan_entries<K: Kind>(
        &mut self,
        entries: &BTreeMap<String, (K, SourceLocation)>,
        all: &BTreeMap<String, K::Stored>,
    ) -> Result<(), Failure> {
        let context = &self.context;
        let outcomes = stream::iter(entries).map(|(name, (entry, location))| {
            let stored = all.get(name);
            async move {
                let outcome = if stored.is_some_and(|stored| K::exported(stored) == *entry) {
                    Ok(Outcome::Change(Change::default()))
                } else {
                    let target = Target { name, directory: location.directory(), stored };
                    Box::pin(entry.plan(context, target)).await
                };
                (name, location, stored, outcome)
            }
        });
        let mut outcomes = outcomes.buffered(PARALLEL_REQUESTS);

        let mut count = all.len();
        let mut last_new = None;
        while let Some((name, location, stored, outcome)) = outcomes.next().await {
            if stored.is_none() && matches!(outcome, Ok(Outcome::Change(_))) {
                count += 1;
                last_new = Some((name, location));
            }
            let action = if stored.is_some() { Action::Update } else { Action::Create };
            match outcome {
                Ok(outcome) => self.plan.add::<K>(name, action, outcome),
                Err(EntryProblem::Server(status)) if !is_about_the_entry(&status) => {
                    let what = format!("cannot check the {} ({location}) at", K::title(name));
                    return Err(request_failure(context.server, &what, &status));
                }
                Err(problem) => self.problems.add_at(location, &K::title(name), &problem),
            }
        }

        if count > K::COUNT_MAX
            && let Some((name, location)) = last_new
        {
            let section = K::SECTION;
            let limit = K::COUNT_MAX;
            let text = format!("{section} would have {count} entries, but the limit is {limit}");
            self.problems.add_at(location, &K::title(name), &EntryProblem::new("", text));
        }
        Ok(())
    }

    /// Prunes the stored entries that the files do not have, or only names them.
    async fn plan_undeclared<K: Kind>(
        &mut self,
        entries: &BTreeMap<String, (K, SourceLocation)>,
        all: &BTreeMap<String, K::Stored>,
    ) -> Result<(), Failure> {
        let context = &self.context;
        for (name, stored) in all.iter().filter(|(name, _)| !entries.contains_key(*name)) {
            if !context.prunes {
                self.plan.undeclared.push(Undeclared { kind: K::NOUN, name: name.clone() });
                continue;
            }

            let outcome = Box::pin(K::prune(context, name, stored)).await;
            let outcome = outcome.map_err(|status| read_failure::<K>(context.server, &status))?;
            self.plan.add::<K>(name, Action::Delete, outcome);
        }
        Ok(())
    }
}

pub(super) fn is_about_the_entry(status: &Status) -> bool {
    let general_codes = [
        Code::Unavailable,
        Code::DeadlineExceeded,
        Code::Cancelled,
        Code::Unauthenticated,
        Code::PermissionDenied,
        Code::Unimplemented,
    ];
    !general_codes.contains(&status.code()) && status.message() != "transport error"
}
