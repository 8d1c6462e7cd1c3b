//! The page of every action. It states the effect, asks for input and confirmation, and shows an
//! error beside what was entered.

use actix_web::http::StatusCode;
use askama::Template;
use futures::future::LocalBoxFuture;
use muster_proto::v1::plan_step::Request as Step;
use muster_state::rpcs;
use tonic::Status;

use super::command::Command;
use super::field::Field;
use super::frame::Frame;
use super::pages::Tab;
use super::plan::Plan;
use super::request_context::RequestContext;
use super::{Outcome, problem};
use crate::http_status;

#[derive(Template)]
#[template(path = "console/form.html")]
pub(super) struct Form<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    effects: Vec<String>,
    fields: Vec<Field>,
    /// Fields that most users leave as they are.
    further_fields: Vec<Field>,
    /// Whether they are shown without a click.
    is_unfolded: bool,
    button: &'static str,
    is_destructive: bool,
    /// What the user must type to confirm.
    name: Option<String>,
    /// A reason against the input, which the user can overrule.
    objection: Option<&'static str>,
    /// The page to return to.
    back: String,
    error: String,
    /// Whether the error is that the stored object has changed.
    has_conflict: bool,
    /// Shows this form anew, filled in from the stored object.
    fresh_url: String,
    step: Option<Result<Step, Status>>,
    plan: Plan,
}

impl<'a> Form<'a> {
    pub(super) fn new(
        context: &'a RequestContext,
        title: &str,
        command: Command,
        back: &str,
    ) -> Form<'a> {
        Form {
            frame: context.frame(title, command).without_updates(),
            tabs: Vec::new(),
            effects: Vec::new(),
            fields: Vec::new(),
            further_fields: Vec::new(),
            is_unfolded: false,
            button: "",
            is_destructive: false,
            name: None,
            objection: None,
            back: back.to_owned(),
            error: String::new(),
            has_conflict: false,
            fresh_url: context.url().to_owned(),
            step: None,
            plan: Plan::default(),
        }
    }

    /// Adds a paragraph about what the action does.
    pub(super) fn effect(mut self, text: impl Into<String>) -> Form<'a> {
        self.effects.push(text.into());
        self
    }

    pub(super) fn field(mut self, field: Field) -> Form<'a> {
        self.fields.push(field);
        self
    }

    pub(super) fn fields(mut self, fields: impl IntoIterator<Item = Field>) -> Form<'a> {
        self.fields.extend(fields);
        self
    }

    /// Adds fields that are folded away, unless one of them `is_in_use`.
    pub(super) fn further_fields(self, further_fields: Vec<Field>, is_in_use: bool) -> Form<'a> {
        Form { further_fields, is_unfolded: is_in_use, ..self }
    }

    /// Adds links to the variants of this form.
    pub(super) fn with_tabs(self, tabs: Vec<Tab>) -> Form<'a> {
        Form { tabs, ..self }
    }

    /// The request of the action, whose effects must be confirmed.
    pub(super) fn planned(self, step: Result<Step, Status>) -> Form<'a> {
        Form { step: Some(step), ..self }
    }

    pub(super) fn with_plan(self, plan: Plan) -> Form<'a> {
        Form { plan, ..self }
    }

    /// For a form whose own URL may contain earlier entries.
    pub(super) fn with_fresh_url(self, fresh_url: String) -> Form<'a> {
        Form { fresh_url, ..self }
    }

    pub(super) fn destructive(self) -> Form<'a> {
        Form { is_destructive: true, ..self }
    }

    /// For what cannot be undone: the user must type this name.
    pub(super) fn confirm_name(self, name: &str) -> Form<'a> {
        let field =
            Field::new("confirmation", &format!("Type {name} to confirm"), "").required().private();
        Form { name: Some(name.trim().to_owned()), ..self.destructive().field(field) }
    }

    /// With a `reason`, the form is refused until the user checks a box.
    pub(super) fn objection(mut self, reason: Option<&'static str>) -> Form<'a> {
        if reason.is_some() {
            let option = ("yes".to_owned(), "Save it anyway".to_owned());
            self.fields.insert(0, Field::new("consent", "", "").tags(vec![option]));
        }
        Form { objection: reason, ..self }
    }

    /// The objection, unless the user has overruled it.
    pub(super) fn open_objection(&self) -> Option<&'static str> {
        if self.frame.context.checked("consent").is_empty() { self.objection } else { None }
    }

    /// Shows the form, or awaits `action` if it was sent. Its result is the notice of the next page.
    pub(super) async fn run(
        self,
        button: &'static str,
        action: impl Future<Output = Result<String, Status>>,
    ) -> Outcome {
        let next = self.back.clone();
        Form { button, ..self }.run_boxed(&next, Box::pin(action)).await
    }

    /// As [`Form::run`], if the previous page does not exist afterwards.
    pub(super) async fn run_then(
        self,
        button: &'static str,
        next: &str,
        action: impl Future<Output = Result<String, Status>>,
    ) -> Outcome {
        Form { button, ..self }.run_boxed(next, Box::pin(action)).await
    }

    /// Whether the fields are filled in, so that the button belongs directly below the preview.
    fn awaits_confirmation(&self) -> bool {
        self.frame.context.is_post()
            && !self.plan.lines.is_empty()
            && self.name.is_none()
            && !self.fields.is_empty()
    }

    /// Makes the plan. A change without effects needs no confirmation.
    async fn is_confirmed(&mut self) -> Result<bool, Status> {
        if let Some(step) = self.step.take() {
            self.plan = Box::pin(Plan::request(self.frame.context, step?)).await?;
        }
        let plan = &self.plan;
        let context = self.frame.context;
        Ok(plan.is_confirmed(context) || (plan.lines.is_empty() && !plan.has_changed(context)))
    }

    /// Makes the plan only to show it. A form whose input is missing has none.
    async fn preview(&mut self) {
        if self.frame.context.may(rpcs::FLEET_SET_ATTRIBUTES) {
            drop(self.is_confirmed().await);
        }
    }

    async fn run_boxed(
        mut self,
        next: &str,
        action: LocalBoxFuture<'_, Result<String, Status>>,
    ) -> Outcome {
        let context = self.frame.context;
        if !context.is_post() {
            self.preview().await;
            return Ok(context.show(&self));
        }

        let is_missing =
            |field: &&Field| field.is_required && context.get(field.name).trim().is_empty();
        let (status, error) = if let Some(field) = self.fields.iter().find(is_missing) {
            (StatusCode::BAD_REQUEST, format!("Fill in the field “{}”.", field.label))
        } else if let Some(reason) = self.open_objection() {
            (StatusCode::BAD_REQUEST, reason.to_owned())
        } else if self.name.as_ref().is_some_and(|name| name != context.get("confirmation").trim())
        {
            self.preview().await;
            (
                StatusCode::BAD_REQUEST,
                "What you typed is not the name required for confirmation. Nothing was changed."
                    .to_owned(),
            )
        } else {
            let done = async {
                if self.is_confirmed().await? { action.await.map(Some) } else { Ok(None) }
            };
            match done.await {
                Ok(Some(notice)) => return Ok(context.done(next, &notice)),
                Ok(None) => (StatusCode::OK, String::new()),
                Err(status) => {
                    self.has_conflict = problem::is_conflict(&status);
                    (http_status::of(&status), problem::explain(context, &status))
                }
            }
        };

        self.set_error(status, error);
        for field in self.fields.iter_mut().chain(&mut self.further_fields) {
            field.keep_entered_value(context);
        }
        Ok(context.respond(status, self.render()))
    }

    /// Adds hints about no-break spaces and about a changed plan to the error.
    fn set_error(&mut self, status: StatusCode, error: String) {
        let context = self.frame.context;
        // The control that overrules such a refusal is among the folded fields.
        self.is_unfolded |= error.contains("--force");
        self.error = error;

        let has_no_break_space =
            |field: &&Field| context.get(field.name).contains(['\u{a0}', '\u{202f}']);
        if status == StatusCode::BAD_REQUEST
            && let Some(field) =
                self.fields.iter().chain(&self.further_fields).find(has_no_break_space)
        {
            self.error =
                format!("{} The field “{}” has a no-break space.", self.error, field.label);
        }
        if self.plan.has_changed(context) {
            self.error.push_str(" The plan is no longer the one shown before. Check it again.");
        }
    }
}
