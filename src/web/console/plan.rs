//! The dry run of a form. A change that affects access or alerts is made only after its effects were shown.

use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{EffectKind, Effects, PlanRequest, PlanStep, RoleChange, SetSilenceRequest};
use muster_text::format_seconds;
use muster_views::effects::{are_close, clusters_text, first_failure, to_confirm};
use muster_views::silences::message::next_starts_text;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::request_context::RequestContext;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) lines: Vec<String>,
    /// Those of the lines that lock people out.
    pub(super) dangers: Vec<String>,
    /// The digest of everything that must stay the same until the confirmation.
    digest: String,
    /// The numbers that may vary a little until the confirmation.
    numbers: Vec<u64>,
    /// Even a removal without effects must not hit a replacement with the same name.
    is_removal: bool,
    pub(super) role_change: Option<RoleChange>,
}

/// What to say if a change that selects clusters affects none.
fn warning_without_effects(step: &Step) -> Option<&'static str> {
    // An edit often leaves the clusters as they are.
    let Step::SetSilence(request) = step else { return None };
    let is_new = !request.update && request.selector.is_some();
    is_new.then_some(
        "The silence covers no further cluster: it exists already, or nothing matches its selector",
    )
}

fn is_extension(request: &SetSilenceRequest) -> bool {
    matches!(request.length, Some(Length::Extension(_)))
}

/// A schedule is always confirmed, because only its times show whether it means what was intended.
async fn next_starts_line(context: &RequestContext, step: &Step) -> Result<Option<String>, Status> {
    let Step::SetSilence(request) = step else { return Ok(None) };
    if is_extension(request) || (request.schedule.is_none() && !request.update) {
        return Ok(None);
    }
    let request = SetSilenceRequest { dry_run: true, ..request.clone() };
    let result = context.fleet().set_silence(request).await?.into_inner();
    let Some(silence) = result.current.first() else { return Ok(None) };
    let Some(duration) = silence.duration else { return Ok(None) };
    let at_once = match (silence.waiting, result.previous.iter().any(|old| !old.waiting)) {
        (false, false) => "It starts at once, because this moment is within its schedule. ",
        _ => "",
    };
    Ok(Some(format!(
        "{at_once}It silences {} for {} each time. The next starts are {}",
        clusters_text(result.clusters, &result.ids, 0),
        format_seconds(duration.seconds.unsigned_abs()),
        next_starts_text(silence, context.server.now()),
    )))
}

impl Plan {
    pub(super) async fn request(context: &RequestContext, step: Step) -> Result<Plan, Status> {
        let without_effects = warning_without_effects(&step);
        let is_removal = matches!(step, Step::EndSilence(_) | Step::RemoveReceiver(_));
        let own_maintenance = match &step {
            Step::SetSilence(request)
                if is_extension(request) || request.clusters == [context.get("cluster")] =>
            {
                Some(request.name.clone())
            }
            _ => None,
        };

        let next_starts = next_starts_line(context, &step).await?;

        let request =
            PlanRequest { steps: vec![PlanStep { request: Some(step) }], ..PlanRequest::default() };
        let response = ManagementClient::new(context.channel()).plan(request).await?;
        let mut response = first_failure(response.into_inner())?;

        // The title of the form already says that this silence starts, or lasts longer.
        if let Some(all) = &mut response.effects
            && let Some(name) = own_maintenance
        {
            all.effects.retain(|effect| {
                effect.kind() != EffectKind::MaintenanceBegins || effect.name != name
            });
        }
        let mut plan = Plan::of(
            response.effects.as_ref(),
            next_starts.as_deref().unwrap_or_default().as_bytes(),
        );
        if plan.lines.is_empty() && next_starts.is_none() {
            plan.lines.extend(without_effects.map(str::to_owned));
        }
        plan.lines.extend(next_starts);
        Ok(Plan { is_removal, role_change: response.role_changes.pop(), ..plan })
    }

    /// For a request that `Plan` does not know.
    pub(super) fn of_lines(lines: Vec<String>) -> Plan {
        Plan { digest: hex::encode(Sha256::digest(lines.join("\n"))), lines, ..Plan::default() }
    }

    /// `base` is what else must not change before the confirmation.
    pub(super) fn of(effects: Option<&Effects>, base: &[u8]) -> Plan {
        let (stable, numbers) = effects.map_or_default(to_confirm);
        let digest = Sha256::new_with_prefix(base).chain_update(stable.encode_to_vec());
        let lines = effects.map_or_default(muster_views::effects::lines);
        let dangers = effects.map_or_default(muster_views::effects::danger_lines);
        Plan { lines, dangers, digest: hex::encode(digest.finalize()), numbers, ..Plan::default() }
    }

    /// The form sends the version as `confirmed`, so that other effects need another confirmation.
    pub(super) fn version(&self) -> String {
        self.numbers.iter().fold(self.digest.clone(), |text, number| format!("{text}.{number}"))
    }

    pub(super) fn is_confirmed(&self, context: &RequestContext) -> bool {
        context.is_post() && self.matches(context.get("confirmed"))
    }

    /// Whether the form has a version.
    pub(super) fn is_binding(&self) -> bool {
        self.is_removal || !self.lines.is_empty()
    }

    /// Whether the form was sent with the version of another plan.
    pub(super) fn has_changed(&self, context: &RequestContext) -> bool {
        self.is_binding() && !context.get("confirmed").is_empty() && !self.is_confirmed(context)
    }

    fn matches(&self, version: &str) -> bool {
        let mut parts = version.split('.');
        let has_digest = parts.next() == Some(&self.digest);
        let numbers: Result<Vec<u64>, _> = parts.map(str::parse).collect();
        has_digest && numbers.is_ok_and(|shown| are_close(&shown, &self.numbers))
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::Effect;

    use super::*;

    #[test]
    fn a_confirmation_holds_for_a_similar_number_of_incidents() {
        let plan = |clusters, base: &[u8]| {
            let effect =
                Effect { kind: EffectKind::IncidentsEnd.into(), clusters, ..<_>::default() };
            Plan::of(Some(&Effects { effects: vec![effect], ..Effects::default() }), base)
        };
        let shown = plan(16, b"");
        assert!(plan(17, b"").matches(&shown.version()));
        assert!(!plan(32, b"").matches(&shown.version()));
        assert!(!plan(16, b"other").matches(&shown.version()));
        assert!(!shown.matches(&shown.digest));
    }
}
