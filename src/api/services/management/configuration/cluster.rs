//! The section `clusters`.

use std::collections::BTreeMap;

use muster_log::{AgentReport, Label};
use muster_proto::v1::{ClusterFilter, SetAttributesRequest};
use muster_state::access::{AccessRule, INCIDENT_RESPONSE};
use muster_state::fleet::attributes::check_report;
use muster_state::{limits, rpcs};
use muster_views::cluster::Cluster as Registered;
use muster_views::configuration::{Cluster, EntryProblem, UnlistedLabels};
use tonic::Status;

use super::change::{Change, Outcome};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::services::fleet::{attributes, fleet_cluster};
use crate::services::identity::IdentityService;

impl Section for Cluster {
    const READ: AccessRule = rpcs::FLEET_READ;
    const CHANGE: AccessRule = INCIDENT_RESPONSE;

    type Stored = Registered;

    /// Files neither create nor delete clusters, so a plan sees only those that they name.
    fn list(
        run: &DryRun<'_>,
        _: &IdentityService,
        needed: Option<&BTreeMap<String, Cluster>>,
    ) -> Result<BTreeMap<String, Registered>, Status> {
        let all = run.search.scan(run.before.fleet().iter());
        let listed = all.filter(|(id, cluster)| {
            !cluster.is_own_registration(id) && needed.is_none_or(|it| it.contains_key(*id))
        });
        let described = listed.map(|(id, it)| fleet_cluster(run.before, id, it, run.now));
        Ok(described.map(|it| (it.id.clone(), it.into())).collect())
    }

    fn exported(stored: &Registered) -> Cluster {
        Cluster::of(stored)
    }

    fn is_declarable(stored: &Registered) -> bool {
        Cluster::of(stored) != Cluster::default()
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&Registered>,
    ) -> Result<Outcome, EntryProblem> {
        let Some(stored) = stored else {
            return Ok(Outcome::Missed("it is not registered: enroll it first".to_owned()));
        };
        let has_mute_reason = self.mute_reason.as_ref().is_some_and(|reason| !reason.is_empty());
        if has_mute_reason && self.muted != Some(true) {
            return Err(EntryProblem::new("mute_reason", "it needs muted: true"));
        }

        let mut old = Cluster::of(stored);
        if stored.muted
            && let Some(until) = stored.muted_until
        {
            old.muted = Some(true);
            old.mute_reason = Some(format!("(until {until})"));
        }
        let unlisted =
            if context.files.prune { UnlistedLabels::Remove } else { UnlistedLabels::Keep };
        let own = Cluster { reported: context.reported.to_vec(), ..self.clone() };
        let own = own.without_reported(stored)?;
        let new = own.merged(&old, unlisted);

        if new.labels.as_ref().is_some_and(|labels| labels.len() > limits::LABELS_MAX) {
            let text = format!("a cluster can have at most {}", limits::LABELS_MAX);
            return Err(EntryProblem::new("labels", text));
        }
        let mut removed = self.labels.iter().flatten().filter(|(_, value)| value.is_none());
        removed.try_for_each(|(key, _)| check_label(key, ""))?;
        let mut request = new.request(&old);
        request.set_labels.iter().try_for_each(|(key, value)| check_label(key, value))?;

        let change = Change::between(Some(&old), &new);
        if !change.fields.is_empty() {
            request.filter = Some(ClusterFilter { ids: vec![name.to_owned()], ..<_>::default() });
            attributes::rehearse(context.run, &request)?;
        }
        let notes = adoption_notes(stored, &request);
        let prunes = new != own.merged(&old, UnlistedLabels::Keep);
        Ok(Outcome::Change(Change { notes, prunes, ..change }))
    }

    fn prune(_: &mut DryRun<'_>, _: &str, _: &Registered) -> Result<Outcome, Status> {
        Ok(Outcome::Skip("only muster cluster delete removes a cluster".to_owned()))
    }
}

/// Names the labels that the request sets to the value which the agent has reported.
fn adoption_notes(stored: &Registered, request: &SetAttributesRequest) -> Vec<String> {
    let mut notes = Vec::new();
    for key in &stored.reported_labels {
        if request.set_labels.get(key) == stored.labels.get(key) {
            notes.push(format!(
                "only the agent has reported the label {key} so far; policies will use it"
            ));
        }
    }
    notes
}

/// The server's error would not say which label it is.
fn check_label(key: &str, value: &str) -> Result<(), EntryProblem> {
    let labels = vec![Label { key: key.to_owned(), value: value.to_owned() }];
    check_report(&AgentReport { labels, ..AgentReport::default() }).map_err(|rejection| {
        EntryProblem::new(&format!("labels.{key}"), rejection.subject.trim_start_matches("label: "))
    })
}
