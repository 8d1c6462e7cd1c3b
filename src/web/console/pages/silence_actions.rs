//! Extending and ending a silence.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{EndSilenceRequest, MaintenanceWindow, SetSilenceRequest};
use muster_views::silences::{by_author, shown_name};

use super::silence_form::{DURATIONS, entered_duration, notice};
use super::silences::{back, covered_text, find, own_clusters};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::request_context::RequestContext;
use crate::console::text::Time;

const END_EFFECT: &str = "Receivers are notified of problems again, including those that exist now, \
                          unless another silence covers the cluster.";

pub(in crate::console) async fn extend(context: &RequestContext) -> Outcome {
    let stored = find(context).await?;
    let name = shown_name(&stored);
    let what =
        if stored.schedule.is_empty() { "The silence" } else { "Only this occurrence changes. It" };

    let command = command_for("silence update --for +1h", &stored);
    let request = entered_duration(context).map(|duration| SetSilenceRequest {
        name: name.to_owned(),
        update: true,
        clusters: own_clusters(&stored).to_vec(),
        author: stored.author.clone(),
        if_version: context.get("version").to_owned(),
        length: Some(Length::Extension(duration)),
        ..SetSilenceRequest::default()
    });
    let step = request.clone().map(Step::SetSilence);
    let action =
        async { Ok(notice(context, &context.fleet().set_silence(request?).await?.into_inner())) };
    let title = format!("Extend the silence {name}{}", by_author(&stored.author));
    let form = Form::new(context, &title, command, back(context))
        .effect(format!("{what} currently ends at {}.", Time::exact(stored.end).text()))
        .effect(format!("It covers: {}", covered_text(&stored)))
        .field(Field::hidden("version", &stored.version))
        .field(Field::new("seconds", "Further time", "3600").options(&DURATIONS).required());
    Box::pin(form.planned(step).run("Extend", action)).await
}

fn command_for(words: &str, silence: &MaintenanceWindow) -> Command {
    let command = muster(words).flag("--author", &silence.author);
    let command = own_clusters(silence).iter().fold(command, |it, id| it.flag("--cluster", id));
    command.argument(shown_name(silence))
}

/// The words for one way to end a silence.
struct Ending {
    button: &'static str,
    effect: &'static str,
    result: &'static str,
}

impl Ending {
    fn of(silence: &MaintenanceWindow, deletes_schedule: bool) -> Ending {
        let recurs = !silence.schedule.is_empty();
        let (button, effect, result) = if recurs && deletes_schedule {
            (
                "Delete the silence",
                "The schedule is deleted, so the silence does not start again.",
                "is deleted",
            )
        } else if recurs {
            (
                "End the silence",
                "The silence starts again at its next scheduled time.",
                "has ended until its next start",
            )
        } else if silence.waiting {
            ("Cancel the silence", "The silence has not started, and is deleted.", "is cancelled")
        } else {
            ("End the silence", "The silence ends now.", "has ended")
        };
        Ending { button, effect, result }
    }
}

pub(in crate::console) async fn end(context: &RequestContext) -> Outcome {
    let stored = find(context).await?;
    let name = context.get("name");
    let author = context.get("author");
    let request = EndSilenceRequest {
        name: name.to_owned(),
        author: author.to_owned(),
        clusters: own_clusters(&stored).to_vec(),
        delete_schedule: !context.get("delete").is_empty(),
        if_version: context.get("entry").to_owned(),
        ..EndSilenceRequest::default()
    };

    let Ending { button, effect, result } = Ending::of(&stored, request.delete_schedule);
    let words =
        if request.delete_schedule || stored.waiting { "silence delete" } else { "silence end" };
    let title = format!("{button} {name}{}", by_author(&stored.author));
    let mut form = Form::new(context, &title, command_for(words, &stored), back(context))
        .with_fresh_url(context.url_with(
            context.request.path(),
            &[("entry", &stored.version), ("confirmed", ""), ("form-token", "")],
        ))
        .effect(format!("{effect} It covers: {}", covered_text(&stored)));
    if !stored.waiting {
        form = form.effect(END_EFFECT);
    }

    form.planned(Ok(Step::EndSilence(request.clone())))
        .run(button, async {
            context.fleet().end_silence(request).await?;
            Ok(match own_clusters(&stored) {
                [] => format!("The silence {name} {result}."),
                _ => format!("The silence {name} {result} for {}.", covered_text(&stored)),
            })
        })
        .await
}
