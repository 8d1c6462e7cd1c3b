//! Extending and ending a silence.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{EndSilenceRequest, SetSilenceRequest};
use muster_views::silences::{by_author, shown_name};

use super::silence_form::{DURATIONS, entered_duration, notice};
use super::silences::{PATH, find};
use crate::console::Outcome;
use crate::console::command::muster;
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

    let command =
        muster("silence update --for +1h").flag("--author", &stored.author).argument(name);
    let action = async {
        let request = SetSilenceRequest {
            name: name.to_owned(),
            update: true,
            author: stored.author.clone(),
            if_version: context.get("version").to_owned(),
            length: Some(Length::Extension(entered_duration(context)?)),
            ..SetSilenceRequest::default()
        };
        Ok(notice(context, &context.fleet().set_silence(request).await?.into_inner()))
    };
    let title = format!("Extend the silence {name}{}", by_author(&stored.author));
    let form = Form::new(context, &title, command, PATH)
        .effect(format!("{what} currently ends at {}.", Time::exact(stored.end).text()))
        .field(Field::hidden("version", &stored.version))
        .field(Field::new("seconds", "Further time", "3600").options(&DURATIONS).required());
    Box::pin(form.run("Extend", action)).await
}

pub(in crate::console) async fn end(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let author = context.get("author");
    let request = EndSilenceRequest {
        name: name.to_owned(),
        author: author.to_owned(),
        delete_schedule: !context.get("delete").is_empty(),
        if_version: context.get("entry").to_owned(),
        ..EndSilenceRequest::default()
    };
    let (words, schedule) = if request.delete_schedule {
        ("silence delete", "The schedule is deleted, so the silence does not start again.")
    } else {
        ("silence end", "A recurring silence starts again at its next scheduled time.")
    };

    let title = format!("End the silence {name}{}", by_author(author));
    Form::new(context, &title, muster(words).flag("--author", author).argument(name), PATH)
        .effect(END_EFFECT)
        .effect(schedule)
        .planned(Ok(Step::EndSilence(request.clone())))
        .run("End the silence", async {
            let result = context.fleet().end_silence(request).await?.into_inner();
            let until = if result.current.is_empty() { "" } else { " until its next start" };
            Ok(format!("The silence {name} has ended{until}."))
        })
        .await
}
