//! Pages for errors, which say what to do.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use askama::Template;
use muster_log::RejectionKind;
use muster_replica::status::rejection;
use muster_views::denials::role_to_ask_for;
use tonic::{Code, Status};

use super::Outcome;
use super::command::Command;
use super::frame::Frame;
use super::navigation::{MENU, MenuPage};
use super::request_context::RequestContext;
use super::text::sentence;
use crate::http_status;
use crate::page::{Message, form_policy};

#[derive(Template)]
#[template(path = "console/problem.html")]
struct ProblemPage<'a> {
    frame: Frame<'a>,
    text: String,
}

impl ProblemPage<'_> {
    /// For a visitor who may not see the overview, where every sign-in leads.
    fn other_pages(&self) -> Vec<&'static MenuPage> {
        let pages = MENU
            .iter()
            .flat_map(|(_, entries)| self.frame.context.useful(entries))
            .map(|(_, page)| page);
        pages.take_while(|entry| entry.path != "/console").collect()
    }
}

pub(super) fn page(context: &RequestContext, status: &Status) -> HttpResponse {
    let code = http_status::of(status);
    let title = match code {
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::BAD_REQUEST => "Invalid request",
        _ => "Not available",
    };
    // After an error of the server, the page reloads itself until the server has recovered.
    let is_live = code.is_server_error() && !context.is_post();
    let frame = Frame { is_live, ..context.frame(title, Command::default()) };
    context.respond(code, ProblemPage { frame, text: explain(context, status) }.render())
}

/// What an error of the API means for the visitor.
pub(super) fn explain(context: &RequestContext, status: &Status) -> String {
    let is_unanswered = [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code());
    if is_unanswered && !context.has_quorum {
        let change = " Check whether the change was made before you repeat it.";
        return format!(
            "This request needs a quorum, which the replica does not have. The page Replicas \
             shows why.{}",
            if context.is_post() { change } else { "" }
        );
    }

    match rejection(status) {
        Some(denial) if denial.kind() == RejectionKind::NotAuthorized => {
            let role = role_to_ask_for(status).unwrap_or("clusterAdmin");
            format!(
                "You need the role {role}. An administrator can add it on the page Roles and \
                 tokens."
            )
        }
        Some(conflict) if conflict.kind() == RejectionKind::VersionDiffers => {
            "Somebody else has changed or deleted this meanwhile, or you have sent this form before. \
             Nothing was saved now."
                .to_owned()
        }
        Some(denial) if denial.kind() == RejectionKind::GateClosed => {
            "Muster has no active license. Until it has one, only root and users with a direct clusterAdmin role binding can use it."
                .to_owned()
        }
        _ => sentence(status.message()),
    }
}

/// Whether the object is no longer the one that the form has shown.
pub(super) fn is_conflict(status: &Status) -> bool {
    status.code() == Code::Aborted
}

/// A part of a response that the API always has.
pub(super) fn present<T>(part: Option<T>) -> Result<T, Status> {
    part.ok_or_else(|| Status::internal("the response of the API is incomplete"))
}

pub(super) async fn not_found(_: &RequestContext) -> Outcome {
    Err(Status::not_found("the console has no page at this address"))
}

pub(super) fn outdated_form(context: &RequestContext) -> HttpResponse {
    let frame = context.frame("The form is outdated", Command::default()).without_updates();
    let text =
        "Nothing was changed. Go back, reload the page and try again. The console needs cookies.";
    context.respond(StatusCode::FORBIDDEN, ProblemPage { frame, text: text.to_owned() }.render())
}

/// A page that shows nothing of the console.
pub(super) fn bare(message: &Message<'_>) -> HttpResponse {
    crate::page::render(HttpResponse::build(message.status).insert_header(form_policy()), message)
}

/// For a form whose object has no version, and which finds that somebody else has changed it.
pub(super) fn simultaneous_change() -> Status {
    let conflict = muster_state::rejection::with_subject(RejectionKind::VersionDiffers, "object");
    muster_replica::CallError::Rejected(conflict).into()
}
