//! Creates or changes a silence: shows its plan, asks if necessary, and prints the result.

use muster_proto::v1::{EffectKind, SetSilenceRequest, SilenceResult};
use muster_views::shell::quote;
use muster_views::silences::by_author;

use super::create::Settings;
use super::format::settings;
use super::{check_registered, result};
use crate::arguments::confirm;
use crate::client::connect::Server;
use crate::cluster::change::Plan;
use crate::cluster::{effects, fleet_failure};
use crate::format::changes::changes;
use crate::output::{self, Failure};

impl Settings {
    pub(super) async fn store(
        &self,
        server: &Server,
        request: SetSilenceRequest,
    ) -> Result<(), Failure> {
        // The server knows which deleted clusters an update may still list.
        let new_ids = if request.update { &request.add_clusters } else { &request.clusters };
        check_registered(server, new_ids).await?;
        let dry_run = SetSilenceRequest { dry_run: true, ..request.clone() };
        let preview = send(server, dry_run.clone()).await?;
        self.show_settings(&preview);

        let plan = plan_of(&preview);
        let options = &self.options;
        if !options.dry_run {
            output::write_stderr(&effects::text(&plan.effects));
        }
        let loss = loss_question(&request, &preview);
        let asks = !options.yes && !options.dry_run;
        let question = match loss {
            Some(question) if asks && confirm::is_interactive() => Some(question),
            loss => {
                if let Some(warning) = loss {
                    output::write_stderr_line(&format!("warning: {warning}"));
                }
                let is_broad = result::needs_confirmation(&request, &preview);
                (asks && is_broad).then(|| format!("This will silence {}", plan.text()))
            }
        };
        if let Some(question) = question {
            let is_same = |current: &SilenceResult| {
                plan.is_same(&plan_of(current)) && current.previous == preview.previous
            };
            confirm::require_yes_to(&question, send(server, dry_run), is_same).await?;
        }

        let done = if options.dry_run {
            preview
        } else {
            SilenceResult { effects: preview.effects, ..send(server, request).await? }
        };
        result::print_result(options, &done, self.times.zone())
    }

    fn show_settings(&self, preview: &SilenceResult) {
        let Some(new) = preview.current.first() else { return };
        if let Some(old) = preview.previous.first() {
            let zone = self.times.zone();
            output::write_stderr(&changes(&settings(old, zone), &settings(new, zone)));
        }
        self.times.explain(new);
    }
}

pub(super) fn plan_of(result: &SilenceResult) -> Plan {
    let effects = result.effects.clone().unwrap_or_default();
    Plan { clusters: result.clusters, ids: result.ids.clone(), effects }
}

/// What to ask if some cluster would be silenced for less time than before.
fn loss_question(request: &SetSilenceRequest, preview: &SilenceResult) -> Option<String> {
    let mut effects = preview.effects.iter().flat_map(|it| &it.effects);
    let loses_time = effects.any(|it| {
        matches!(it.kind(), EffectKind::MaintenanceEnds | EffectKind::MaintenanceShortens)
    });
    if !loses_time && !preview.removes_time {
        return None;
    }

    let name = &request.name;
    let author = by_author(preview.previous.first().map_or("", |old| &old.author));
    Some(format!(
        "this removes silenced time from the silence {name:?}{author}. To keep both, create a silence with \
         another name: muster silence create OTHER-NAME ID… To add time instead: muster silence update {} --for +1h",
        quote(name)
    ))
}

async fn send(server: &Server, request: SetSilenceRequest) -> Result<SilenceResult, Failure> {
    let what =
        if request.update { "cannot change a silence at" } else { "cannot start a silence at" };
    let response = server.call(server.fleet().set_silence(request)).await;
    response.map_err(|status| fleet_failure(server, what, &status))
}
