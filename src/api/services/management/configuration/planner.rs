//! Compares all sections with the state, and finds the steps and their effects.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use muster_identity::validation::CheckedConnector;
use muster_log::{ApplyChanges, ChangeOffboarding, ConfirmPolicies};
use muster_proto::v1::{
    ChangeAction, Configuration, ConfigurationPlan, ConfigurationSecret, Effect, EffectKind,
    Effects, EntryChange, EntryRemark, WarningKind,
};
use muster_replica::CallError;
use muster_state::State;
use muster_state::command::ReplicatedCommand as _;
use muster_state::rpcs::{ACCESS_READ, FLEET_READ};
use muster_views::configuration::{
    Client, Cluster, Connector, EntryProblem, HIDDEN, Kind, Maintenance, Policy, Receiver,
    RoleBinding, SECTIONS,
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tonic::{Code, Status};

use super::change::{Change, Outcome};
use super::section::{Context, Secrets, Section};
use super::write;
use crate::coverage::unknown_id;
use crate::dry_run::DryRun;
use crate::guards;
use crate::plan_warnings::{about_request, all_gaps};
use crate::services::identity::IdentityService;

/// The kind of the change that confirms the policies after a restore.
const RESTORED: &str = "restored";
const ID_DIGITS: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The caller needs the roles for all changes.
    Apply,
    /// It suffices that the caller may read who has access.
    Preview,
}

#[derive(Default)]
pub(super) struct Planned {
    pub(super) plan: ConfigurationPlan,
    /// It has the steps, and the entries that become declared or undeclared.
    pub(super) command: ApplyChanges,
    pub(super) connectors: Vec<CheckedConnector>,
    pub(super) uses_secrets: bool,
    pub(super) is_forced: bool,
    /// The state with all changes.
    pub(super) after: State,
}

pub(super) struct Planner<'a, 'run> {
    run: &'a mut DryRun<'run>,
    identity: &'a IdentityService,
    files: &'a Configuration,
    mode: Mode,
    /// By section and name.
    secrets: BTreeMap<(&'a str, &'a str), Vec<&'a ConfigurationSecret>>,
    reported: BTreeMap<&'a str, Vec<String>>,
    /// Whether the plan has an entry that the caller may only read.
    is_preview: bool,
    planned: Planned,
}

impl<'a, 'run> Planner<'a, 'run> {
    pub(super) fn new(
        run: &'a mut DryRun<'run>,
        identity: &'a IdentityService,
        files: &'a Configuration,
        mode: Mode,
    ) -> Self {
        let mut secrets = BTreeMap::<_, Vec<_>>::new();
        for secret in &files.secrets {
            secrets
                .entry((secret.section.as_str(), secret.name.as_str()))
                .or_default()
                .push(secret);
        }
        let mut reported = BTreeMap::<_, Vec<_>>::new();
        for attribute in &files.reported {
            reported.entry(attribute.cluster.as_str()).or_default().push(attribute.key.clone());
        }
        run.plan_files();
        let planned = Planned::default();
        Planner { run, identity, files, mode, secrets, reported, is_preview: false, planned }
    }

    pub(super) fn plan(mut self) -> Result<Planned, Status> {
        self.section::<Cluster>()?;
        let policies = self.section::<Policy>()?;
        let receivers = self.section::<Receiver>()?;
        self.section::<Maintenance>()?;
        self.section::<Connector>()?;
        self.section::<Client>()?;
        self.section::<RoleBinding>()?;

        let of_policies = policies.iter().flat_map(BTreeMap::values).map(|it| &it.clusters);
        let of_receivers = receivers.iter().flat_map(BTreeMap::values).map(|it| &it.clusters);
        let mut ids: Vec<&String> = of_policies.chain(of_receivers).flatten().flatten().collect();
        ids.sort();
        ids.dedup();
        let unknown =
            self.run.search.scan(ids.into_iter()).filter_map(|id| unknown_id(self.run.before, id));
        self.planned.plan.shortfalls.extend(unknown);

        if policies.is_some() {
            self.confirm_restored_policies()?;
        } else if self.files.prune {
            self.name_policies_of_other_files();
        }
        self.finish()
    }

    /// Returns the entries, if the files have the section.
    fn section<K: Section>(&mut self) -> Result<Option<BTreeMap<String, K>>, Status> {
        let Some(given) = self.files.sections.iter().find(|it| it.name == K::SECTION) else {
            return Ok(None);
        };
        let mut entries: BTreeMap<String, K> =
            serde_json::from_str(&given.json).map_err(|error| {
                let error = muster_text::parse_error::json(&error);
                Status::invalid_argument(format!("the section {} is invalid: {error}", K::SECTION))
            })?;
        if !self.may_preview() {
            self.run.check_access(K::READ).map_err(CallError::Rejected)?;
        }
        let corrections = K::correct(self.run.before, &mut entries, self.files.prune);
        self.planned.plan.shortfalls.extend(corrections.shortfalls);
        if self.run.check_access(ChangeOffboarding::ACCESS).is_ok() {
            for command in corrections.commands {
                self.run.execute(command)?;
                self.planned.plan.declares_entries = true;
            }
        }
        let stored = K::list(self.run, self.identity, Some(&entries))?;

        // Deletions come first, because they make room below the limits.
        self.plan_undeclared(&entries, &stored)?;
        for (name, entry) in self.run.search.scan(entries.iter()) {
            self.plan_entry(name, entry, stored.get(name))?;
        }
        if self.run.check_access(K::CHANGE).is_ok() {
            if K::STORES_DECLARATION {
                self.declare_unchanged(&entries, &stored);
            } else {
                self.plan_declarations(&entries, &stored);
            }
        }
        Ok(Some(entries))
    }

    /// Writes the entries again that a command has created just as the files have them, as after an export.
    fn declare_unchanged<K: Section>(
        &mut self,
        entries: &BTreeMap<String, K>,
        stored: &BTreeMap<String, K::Stored>,
    ) {
        // Writing a policy would confirm the restored ones, although the plan shows no change.
        if self.run.before.management().unconfirmed_restore().is_some() {
            return;
        }
        for (name, entry) in entries {
            let Some(stored) = stored.get(name).filter(|it| K::lacks_declaration(it)) else {
                continue;
            };
            let checkpoint = self.run.checkpoint();
            match entry.plan(&mut self.context::<K>(name, false), name, Some(stored)) {
                Ok(Outcome::Change(change)) if change.fields.is_empty() => {
                    self.planned.plan.declares_entries = true;
                }
                Ok(_) | Err(_) => self.run.return_to(checkpoint),
            }
        }
    }

    fn context<'b, K: Section>(&'b mut self, name: &'b str, is_preview: bool) -> Context<'b, 'run> {
        let secrets: &BTreeMap<(&'b str, &'b str), _> = &self.secrets;
        Context {
            run: self.run,
            identity: self.identity,
            files: self.files,
            is_preview,
            secrets: Secrets(secrets.get(&(K::SECTION, name)).map_or(&[], Vec::as_slice)),
            reported: self.reported.get(name).map_or(&[], Vec::as_slice),
            connectors: &mut self.planned.connectors,
        }
    }

    /// Without `prune`, an entry that these files lack may belong to other files, so it stays declared.
    fn plan_declarations<K: Section>(
        &mut self,
        entries: &BTreeMap<String, K>,
        stored: &BTreeMap<String, K::Stored>,
    ) {
        let known = self.run.before.management().declared();
        let Planned { plan, command, .. } = &mut self.planned;
        let skipped = plan.skipped.iter().filter(|it| it.kind == K::NOUN);
        let skipped: BTreeSet<&String> = skipped.map(|it| &it.name).collect();
        let changed = plan.changes.iter().filter(|it| it.kind == K::NOUN);
        let changed: BTreeSet<&String> = changed.map(|it| &it.name).collect();
        let is_owned = |name: &&String| {
            changed.contains(name)
                || (!skipped.contains(name) && stored.get(*name).is_some_and(K::is_declarable))
        };
        let keys = entries.keys().filter(is_owned).map(|name| K::declaration_key(name));
        command.declared.extend(keys.filter(|key| !known.contains(key)));
        plan.declares_entries |= !command.declared.is_empty();

        if self.files.prune {
            let prefix = K::declaration_key("");
            let is_dropped = |key: &&String| {
                key.strip_prefix(&prefix).is_some_and(|it| !entries.contains_key(it))
            };
            command.undeclared.extend(known.iter().filter(is_dropped).cloned());
        }
    }

    fn may_preview(&self) -> bool {
        self.mode == Mode::Preview
            && self.run.before.auth().is_on()
            && self.run.check_access(ACCESS_READ).is_ok()
    }

    /// Whether the caller gets only a preview of a change in this section.
    fn authorize<K: Section>(&mut self) -> Result<bool, Status> {
        match self.run.check_access(K::CHANGE) {
            Ok(()) => Ok(false),
            Err(_) if self.may_preview() => {
                self.is_preview = true;
                Ok(true)
            }
            Err(denial) => Err(CallError::Rejected(denial).into()),
        }
    }

    fn plan_entry<K: Section>(
        &mut self,
        name: &str,
        entry: &K,
        stored: Option<&K::Stored>,
    ) -> Result<(), Status> {
        if stored.is_some_and(|stored| K::exported(stored) == *entry) {
            self.planned.plan.unchanged += 1;
            return Ok(());
        }

        let is_preview = self.authorize::<K>()?;
        self.planned.uses_secrets |= K::HAS_SECRETS && !is_preview;
        let checkpoint = self.run.checkpoint();
        let outcome = entry.plan(&mut self.context::<K>(name, is_preview), name, stored);
        if !matches!(&outcome, Ok(Outcome::Change(change)) if !change.fields.is_empty()) {
            self.run.return_to(checkpoint);
        }

        let action = if stored.is_some() { ChangeAction::Update } else { ChangeAction::Create };
        let (field, text) = match outcome {
            Ok(outcome) => {
                self.add::<K>(name, action, outcome);
                return Ok(());
            }
            Err(EntryProblem::Field(field, text)) => (field, text),
            Err(EntryProblem::Server(status)) if status.code() == Code::Unavailable => {
                return Err(*status);
            }
            Err(EntryProblem::Server(status)) => (String::new(), status.message().to_owned()),
        };
        self.planned.plan.problems.push(EntryRemark { field, ..remark::<K>(name, text) });
        Ok(())
    }

    /// Prunes the stored entries that the files do not have, or only names them.
    fn plan_undeclared<K: Section>(
        &mut self,
        entries: &BTreeMap<String, K>,
        all: &BTreeMap<String, K::Stored>,
    ) -> Result<(), Status> {
        for (name, stored) in all {
            if entries.contains_key(name) || !K::is_declarable(stored) {
                continue;
            }
            if self.files.prune {
                let outcome = K::prune(self.run, name, stored)?;
                if matches!(outcome, Outcome::Change(_)) {
                    self.authorize::<K>()?;
                }
                self.add::<K>(name, ChangeAction::Delete, outcome);
            } else {
                self.planned.plan.undeclared.push(remark::<K>(name, String::new()));
            }
        }
        Ok(())
    }

    fn add<K: Kind>(&mut self, name: &str, action: ChangeAction, outcome: Outcome) {
        let plan = &mut self.planned.plan;
        match outcome {
            Outcome::Skip(reason) => plan.skipped.push(remark::<K>(name, reason)),
            Outcome::Missed(reason) => {
                plan.shortfalls.push(format!("{}: {reason}", K::title(name)));
                plan.skipped.push(remark::<K>(name, reason));
            }
            Outcome::Change(it) if it.fields.is_empty() && action != ChangeAction::Delete => {
                plan.unchanged += 1;
            }
            Outcome::Change(change) => {
                plan.changes.push(entry_change(K::NOUN, name, action, change));
            }
        }
    }

    /// After a restore, a change of the policies makes the agents give up their newer ones.
    fn confirm_restored_policies(&mut self) -> Result<(), Status> {
        let Some(restore) = self.run.before.management().unconfirmed_restore() else {
            return Ok(());
        };
        let changes = &mut self.planned.plan.changes;
        if restore.has_deferred_changes || changes.iter().any(|it| it.kind == Policy::NOUN) {
            let [old, new] = [false, true].map(|it| serde_json::json!({ "confirmed": it }));
            let change = Change::between(Some(&old), &new);
            changes.push(entry_change(RESTORED, "policies", ChangeAction::Update, change));
            self.run.execute(ConfirmPolicies {})?;
        }
        Ok(())
    }

    /// The last file with policies may have been deleted. Or they belong to another pipeline, so they stay.
    fn name_policies_of_other_files(&mut self) {
        if self.run.check_access(FLEET_READ).is_err() {
            return;
        }
        let reason = "a file has declared it, but these files have no section `policies`: add \
            `policies: {}` to delete it";
        let policies = self.run.before.management().policies().iter().map(|it| &it.definition);
        let declared = policies.filter(|policy| policy.is_declared);
        let remarks = declared.map(|policy| remark::<Policy>(&policy.name, reason.to_owned()));
        self.planned.plan.skipped.extend(remarks);
    }

    fn finish(mut self) -> Result<Planned, Status> {
        let mut planned = mem::take(&mut self.planned);
        let plan = &mut planned.plan;
        plan.changes.sort_by_key(|it| {
            (it.kind == RESTORED, it.action() == ChangeAction::Delete, position(&it.kind))
        });
        plan.skipped.sort_by_key(|it| position(&it.kind));
        plan.undeclared.sort_by_key(|it| position(&it.kind));
        if !plan.problems.is_empty() {
            return Ok(planned);
        }

        let may_preview = self.may_preview();
        let run = &mut *self.run;
        if run.check_access(FLEET_READ).is_ok() {
            run.warnings.extend(run.search.scan(all_gaps(&run.after)));
        }
        let mut effects = run.effects();
        effects.effects.extend(guards::effects(self.identity.server, run));

        planned.command.steps = write::steps(run);
        plan.refusals.extend(write::obstacle(&planned.command));
        match write::authorize(run, &planned.command.steps) {
            Err(status) if status.code() == Code::PermissionDenied && may_preview => {
                self.is_preview = true;
            }
            result => result?,
        }

        // Whoever may only preview the files is not the one who applies them.
        if self.is_preview {
            effects.effects.retain(|effect| effect.kind() != EffectKind::OwnRolesEnd);
        }
        if !self.files.force {
            let own_connector =
                if self.is_preview { None } else { guards::deleted_own_connector(run) };
            plan.refusals.extend(lockouts(&effects, own_connector));
        }

        if self.is_preview {
            let text =
                "your roles allow only a preview, which does not show whether a secret changes";
            effects.warning_details.insert(0, about_request(WarningKind::OnlyPreview, text));
            effects.warnings.insert(0, text.to_owned());
            effects.digest.clear();
        } else {
            let mut hash = Sha256::new().chain_update(&effects.digest);
            for change in &plan.changes {
                let lasting = EntryChange { notes: Vec::new(), ..change.clone() };
                hash.update(lasting.encode_length_delimited_to_vec());
            }
            plan.digest = hash.finalize().to_vec();
        }
        plan.id = id_of(&plan.changes, &effects);
        plan.effects = Some(effects);
        planned.is_forced = self.files.force;
        planned.after = self.run.after.clone();
        Ok(planned)
    }
}

/// A preview cannot compare secrets, so their changes do not count. Neither does a role that ends, because
/// whether it does depends on the last report of an agent.
fn id_of(changes: &[EntryChange], effects: &Effects) -> String {
    let hidden = serde_json::Value::from(HIDDEN).to_string();
    let mut hash = Sha256::new();
    for change in changes {
        let mut visible = EntryChange { notes: Vec::new(), ..change.clone() };
        visible.fields.retain(|field| field.to != hidden);
        if !visible.fields.is_empty() || change.action() != ChangeAction::Update {
            hash.update(visible.encode_length_delimited_to_vec());
        }
    }
    for effect in effects.effects.iter().filter(|it| it.kind() == EffectKind::RolesBegin) {
        let Effect { name, principals, roles, project, clusters, ids, .. } = effect;
        hash.update(
            serde_json::json!([name, principals, roles, project, clusters, ids]).to_string(),
        );
    }
    hex::encode(hash.finalize()).chars().take(ID_DIGITS).collect()
}

/// Says what the files must declare.
fn lockouts(effects: &Effects, own_connector: Option<&str>) -> Vec<String> {
    let mut refusals = Vec::new();
    for effect in &effects.effects {
        if effect.kind() == EffectKind::LastAdministratorEnds {
            refusals.push(format!(
                "no person could administer Muster any more: declare clusterAdmin for {} under \
                 role_bindings, and a connector that admits them with their groups",
                effect.principals.join(" or ")
            ));
        } else if effect.kind() == EffectKind::OwnRolesEnd {
            refusals.push(format!(
                "you would lose your own roles: declare {} for {}, or for one of your groups, under \
                 role_bindings",
                effect.roles.join(", "),
                effect.name
            ));
        }
    }
    if let Some(connector) = own_connector {
        refusals
            .push(format!("you could not sign in any more: declare {connector} under connectors"));
    }
    refusals
}

/// The order in which a plan lists the kinds.
fn position(noun: &str) -> usize {
    const NOUNS: [&str; SECTIONS.len()] = [
        Cluster::NOUN,
        Policy::NOUN,
        Receiver::NOUN,
        Maintenance::NOUN,
        RoleBinding::NOUN,
        Connector::NOUN,
        Client::NOUN,
    ];
    NOUNS.iter().position(|it| *it == noun).unwrap_or_default()
}

fn remark<K: Kind>(name: &str, text: String) -> EntryRemark {
    EntryRemark { kind: K::NOUN.to_owned(), name: name.to_owned(), field: String::new(), text }
}

fn entry_change(kind: &str, name: &str, action: ChangeAction, change: Change) -> EntryChange {
    EntryChange {
        kind: kind.to_owned(),
        name: name.to_owned(),
        action: action.into(),
        fields: change.fields.into_iter().map(Into::into).collect(),
        notes: change.notes,
        prunes: change.prunes,
    }
}
