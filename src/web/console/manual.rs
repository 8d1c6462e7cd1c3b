//! The manual, and each runbook as a page of its own.
//!
//! These pages read nothing from the state, so they need neither a login nor a quorum: operators need
//! them most when neither is available.

use actix_web::http::StatusCode;
use actix_web::web::Query;
use actix_web::{HttpRequest, HttpResponse};
use askama::Template;
use muster_manual::{Chapter, Hit, Page, Section, contents};
use muster_notifications::runbook::Runbook;
use muster_notifications::titles;
use serde::Deserialize;

use super::download::compressed;

/// The paths below it are those of the repository, so links to the repository need only another start.
const DOCS_URL: &str = "/console/docs";

/// The data of routes on a port that has no other pages of the console.
pub(super) struct WithoutConsole;

#[derive(Template)]
#[template(path = "console/manual.html")]
struct ManualPage<'a> {
    title: &'a str,
    chapters: Vec<Chapter>,
    query: &'a str,
    content: Content<'a>,
    has_console: bool,
}

enum Content<'a> {
    Text { section: &'a Section, headings: Vec<Section>, html: String },
    Hits(Vec<Hit>),
    NotFound,
}

impl ManualPage<'_> {
    fn shows(&self, path: &str) -> bool {
        matches!(self.content, Content::Text { section, .. } if section.page.path == path)
    }
}

fn respond(request: &HttpRequest, title: &str, query: &str, content: Content<'_>) -> HttpResponse {
    let is_found = !matches!(content, Content::NotFound);
    let status = if is_found { StatusCode::OK } else { StatusCode::NOT_FOUND };

    let has_console = request.app_data::<WithoutConsole>().is_none();
    let page = ManualPage { title, chapters: contents(), query, content, has_console };
    let Ok(html) = page.render() else { return HttpResponse::InternalServerError().finish() };
    compressed(request, HttpResponse::build(status).content_type("text/html; charset=utf-8"), html)
}

#[derive(Deserialize)]
struct Search {
    search: String,
}

/// The URL of the runbook with this heading.
pub(super) fn runbook_url(heading: &str) -> String {
    format!("/console/runbooks/{}", muster_text::heading_anchor(heading))
}

pub(super) async fn runbook(request: HttpRequest) -> HttpResponse {
    show(&request, muster_manual::find(request.match_info().query("name")))
}

pub(super) async fn all_runbooks(request: HttpRequest) -> HttpResponse {
    show(&request, whole_page(muster_manual::RUNBOOKS_PAGE))
}

pub(super) async fn file(request: HttpRequest) -> HttpResponse {
    if let Ok(Query(Search { search })) = Query::from_query(request.query_string()) {
        let runbooks: Vec<_> =
            titles::runbooks_of(&search).into_iter().map(Runbook::title).collect();
        let content = Content::Hits(muster_manual::search(&search, &runbooks));
        return respond(&request, "Search", &search, content);
    }

    let path = match request.match_info().query("path") {
        "" => muster_manual::INDEX_PAGE,
        path => path,
    };
    let content_type = match path.rsplit('.').next() {
        Some("png") => "image/png",
        Some("svg") => "image/svg+xml",
        Some("json") => "application/json",
        _ => return show(&request, whole_page(path)),
    };
    match muster_manual::file(path) {
        Some(content) => HttpResponse::Ok().content_type(content_type).body(content),
        None => not_found(&request),
    }
}

fn whole_page(path: &str) -> Option<Section> {
    Page::at(path)?.sections().into_iter().next()
}

fn show(request: &HttpRequest, section: Option<Section>) -> HttpResponse {
    let Some(section) = section else { return not_found(request) };
    let html = section.to_html(DOCS_URL);
    let content = Content::Text { section: &section, headings: section.subsections(), html };
    respond(request, &section.heading, "", content)
}

fn not_found(request: &HttpRequest) -> HttpResponse {
    respond(request, "Not found", "", Content::NotFound)
}
