//! Shows what the change of a receiver does to the alerts of clusters. It asks no question, because
//! the arguments name the receiver and its clusters.

use muster_proto::v1::plan_step::Request as Step;
use muster_views::effects::first_failure;
use serde::Serialize;
use tonic::Code;

use crate::arguments::confirm::{ConfirmOptions, is_interactive};
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::cluster::effects::{self, EffectJson};
use crate::output::{self, Failure};

pub(super) struct Review<'a> {
    /// Such as `remove`.
    pub(super) verb: &'static str,
    pub(super) name: &'a str,
    pub(super) step: Step,
    /// What happens even if no cluster is affected.
    pub(super) note: Option<&'static str>,
}

#[derive(Serialize)]
struct ReviewJson<'a> {
    name: &'a str,
    dry_run: bool,
    effects: Vec<EffectJson<'a>>,
}

impl Review<'_> {
    /// Returns whether to make the change.
    pub(super) async fn run(
        self,
        server: &Server,
        options: &ConfirmOptions,
    ) -> Result<bool, Failure> {
        let action = format!("{} the receiver {}", self.verb, self.name);
        let failure = |status| request_failure(server, &format!("cannot {action} at"), &status);
        let plan = match effects::plan(server, self.step).await {
            // The audit log must show which change was denied.
            Err(status) if status.code() == Code::PermissionDenied && !options.dry_run => {
                return Ok(true);
            }
            result => result.map_err(failure)?,
        };

        let effects = plan.effects.clone().unwrap_or_default();
        let has_reader = options.dry_run || is_interactive();
        let note = match self.note {
            Some(note) if has_reader && plan.failures.is_empty() => format!("note: {note}\n"),
            _ => String::new(),
        };
        let lines = note + &effects::text(&effects);
        if !options.dry_run {
            output::write_stderr(&lines);
            return Ok(true);
        }

        first_failure(plan).map_err(failure)?;
        let value = ReviewJson { name: self.name, dry_run: true, effects: effects::json(&effects) };
        options.remote.output.print(|| format!("would {action}\n{lines}"), || value)?;
        Ok(false)
    }
}
