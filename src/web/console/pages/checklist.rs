//! The checks of `muster doctor`.

use std::cmp::Reverse;

use askama::Template;
use muster_proto::v1::{DoctorCheck, DoctorRequest};

use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Tone};

#[derive(Template)]
#[template(path = "console/checklist.html")]
struct Checklist<'a> {
    frame: Frame<'a>,
    passed: Vec<DoctorCheck>,
    failed: Vec<DoctorCheck>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let checks = context.replica().doctor(DoctorRequest {}).await?.into_inner().checks;
    let (passed, mut failed): (_, Vec<DoctorCheck>) =
        checks.into_iter().partition(|check| check.findings.is_empty());
    failed.sort_by_key(|check| {
        Reverse(check.findings.iter().map(|it| badge(&it.severity).tone).max())
    });
    let frame = context.frame("Checklist", muster("doctor"));
    Ok(context.show(&Checklist { frame, passed, failed }))
}

fn badge(severity: &str) -> Badge {
    if severity == "advice" {
        Badge::new(Tone::Info, "Advice")
    } else {
        Badge::of_severity(&severity.into())
    }
}
