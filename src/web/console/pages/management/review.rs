//! Who has which role where, as the clusters report it.

use std::mem;

use futures::{StreamExt as _, stream};
use muster_proto::v1::{
    AccessGap, AccessRow, ClusterFilter, ListAccessRequest, ListAccessResponse,
    RefreshAccessRequest,
};
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::rpcs;
use muster_views::fleet::rfc3339;
use muster_views::review::{
    csv_line, csv_start, finding_text, gap_name, history_text, incomplete_text, source_text,
    token_expiry,
};
use tonic::{Code, Status};

use super::Style;
use super::{Button, Page, api, cluster_row, listed, review_by_person};
use crate::console::command::{Command, muster};
use crate::console::form::Form;
use crate::console::pages::PAGE_SIZE;
use crate::console::pages::audit::period;
use crate::console::pages::section::{Cell, Filter, Row, Section, column, optional};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, count, or_dash, sentence};
use crate::console::{Outcome, download};

pub(super) const PATH: &str = "/console/review";
const GAPS_SHOWN_MAX: usize = 20;

const FILTERS: &[Filter] = &[
    Filter {
        name: "principal",
        label: "User, group or robot",
        example: "ada@example.com or robot:ci",
    },
    Filter { name: "role", label: "Role", example: "clusterAdmin" },
    Filter { name: "text", label: "Cluster", example: "Part of an ID" },
    Filter { name: "selector", label: "Labels", example: "tier=production" },
    Filter { name: "project", label: "Project", example: "default" },
    Filter { name: "repo", label: "Repo", example: "images" },
    Filter { name: "since", label: "Since", example: "" },
    Filter { name: "until", label: "Until", example: "" },
];

fn request(context: &RequestContext) -> Result<ListAccessRequest, Status> {
    let principal = context.get("principal").trim();
    let period = period(context)?;
    Ok(ListAccessRequest {
        since: period.start,
        until: period.end,
        project: context.get("project").trim().to_owned(),
        repo: context.get("repo").trim().to_owned(),
        filter: Some(ClusterFilter {
            text: context.get("text").trim().to_owned(),
            selector: context.get("selector").trim().to_owned(),
            ..ClusterFilter::default()
        }),
        principals: if principal.is_empty() { Vec::new() } else { vec![principal.to_owned()] },
        roles: context
            .get("role")
            .replace(',', " ")
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
        findings_only: !context.get("findings").is_empty(),
        ..ListAccessRequest::default()
    })
}

fn command(context: &RequestContext, request: &ListAccessRequest) -> Command {
    let words = match (request.principals.is_empty(), request.findings_only) {
        (true, true) => "access list --findings",
        (true, false) => "access list",
        (false, true) => "access describe --findings",
        (false, false) => "access describe",
    };
    let members = if request.collapse_groups { "" } else { " --members" };
    let command = muster(&format!("{words}{members}"))
        .flag("--role", &request.roles.join(","))
        .flag("--text", context.get("text").trim())
        .flag("--selector", context.get("selector").trim())
        .flag("--project", &request.project)
        .flag("--repo", &request.repo)
        .flag("--since", &rfc3339(request.since))
        .flag("--until", &rfc3339(request.until));
    request.principals.iter().fold(command, |command, principal| command.argument(principal))
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // The page of a group is about its members.
    let is_group = context.get("principal").trim().starts_with(GROUP_PREFIX);
    let collapse_groups = context.get("members").is_empty() && !is_group;
    let mut request = ListAccessRequest { collapse_groups, ..request(context)? };
    let from = context.get("from");
    let of_rows = ["principal", "view", "from", "members", "project", "repo", "since", "until"];
    let is_by_person = of_rows.into_iter().all(|name| context.get(name).trim().is_empty());
    if is_by_person {
        request.collapse_repos = true;
    } else {
        request.page_size = PAGE_SIZE;
    }
    let frame = context.frame("Access review", command(context, &request)).without_updates();
    let mut page = Page { filters: FILTERS, ..Page::new(frame) };

    let mut first = match api(context).list_access(request.clone()).await {
        Ok(first) => first.into_inner(),
        Err(status) if status.code() == Code::InvalidArgument => {
            page.banner(Tone::Bad, sentence(status.message()));
            return Ok(context.show(&page));
        }
        Err(status) => return Err(status),
    };
    let shown = if from.is_empty() {
        ListAccessResponse { rows: mem::take(&mut first.rows), ..first.clone() }
    } else {
        let request = ListAccessRequest { page_token: from.to_owned(), ..request.clone() };
        api(context).list_access(request).await?.into_inner()
    };

    let link =
        |path, name, value| context.url_with(path, &[("from", ""), ("skip", ""), (name, value)]);
    let (text, findings) =
        if request.findings_only { ("All roles", "") } else { ("Only findings", "1") };
    page.buttons.push(Button { text, url: link(PATH, "findings", findings), style: Style::Plain });
    if request.principals.is_empty() {
        let (text, members) =
            if collapse_groups { ("Show members", "1") } else { ("Hide members", "") };
        page.buttons.push(Button {
            text,
            url: link(PATH, "members", members),
            style: Style::Plain,
        });
    }
    page.offer(
        rpcs::MANAGEMENT_REFRESH_ACCESS,
        Style::Plain,
        "Read again",
        "/console/review/refresh",
    );
    let download = context.url_with("/console/review.csv", &[("from", "")]);
    page.buttons.push(Button { text: "Download CSV", url: download, style: Style::Primary });
    if first.clusters == 0 && request.filter != Some(ClusterFilter::default()) {
        page.banner(Tone::Bad, "No cluster matches the filter.".to_owned());
        return Ok(context.show(&page));
    }
    for warning in &first.warnings {
        page.banner(Tone::Warn, sentence(warning));
    }
    if let Some(text) = incomplete_text(&first) {
        page.banner(
            Tone::Idle,
            format!("{} These clusters are listed below the roles.", sentence(&text)),
        );
    }

    let page_from = |token: &str| context.url_with(PATH, &[("from", token)]);
    let section = if is_by_person {
        page.buttons.insert(
            0,
            Button {
                text: "List each role",
                url: link(PATH, "view", "roles"),
                style: Style::Plain,
            },
        );
        review_by_person::section(context, request, shown).await?
    } else {
        Section {
            first_url: (!from.is_empty()).then(|| page_from("")),
            next_url: (!shown.next_page_token.is_empty())
                .then(|| page_from(&shown.next_page_token)),
            ..roles(context, &shown.rows)
        }
    };
    page.sections.push(Section { summary: summary(context, &first), ..section });
    if first.incomplete > 0 {
        page.sections.push(gaps(&first));
    }
    Ok(context.show(&page))
}

fn summary(context: &RequestContext, first: &ListAccessResponse) -> String {
    if let Some(warning) = first.warnings.first() {
        return sentence(warning);
    }
    let clusters = count(first.clusters.saturating_sub(first.incomplete), "cluster");
    if let Some(text) = history_text(first) {
        let period = period(context).ok().and_then(|it| it.describe()).unwrap_or_default();
        return format!("The roles {period}, complete for {clusters}. {text}");
    }
    match first.oldest_read_at {
        None => format!("Complete for {clusters}"),
        oldest => {
            let age = context.relative(oldest);
            format!("Complete for {clusters}; the oldest report was read {}", age.text())
        }
    }
}

fn roles(context: &RequestContext, rows: &[AccessRow]) -> Section {
    let row = |row: &AccessRow| {
        let mut role = String::new();
        if !row.role.is_empty() {
            role = format!("{} on {}", row.role, row.resource);
        }
        let finding = match findings_cell(row.findings.iter()) {
            Cell::State(badge, text) if !row.remedy.is_empty() => {
                Cell::State(badge, format!("{text} Run: {}", row.remedy))
            }
            cell => cell,
        };
        let texts = [
            role,
            row.cluster.clone(),
            row.through.clone(),
            source_text(row),
            activity(context, row),
        ];
        let cells = texts.iter().map(|text| Cell::text(text)).chain([finding]).collect();
        Row { name: or_dash(&row.principal), cells }
    };
    Section {
        title: "Roles at Muster and the clusters",
        columns: vec![
            column("Who"),
            column("Role"),
            column("Cluster"),
            optional("Through"),
            optional("Source"),
            if rows.iter().any(|row| row.held_from.is_some()) {
                column("Held")
            } else {
                optional("State")
            },
            column("Finding"),
        ],
        rows: rows.iter().map(row).collect(),
        empty: "No cluster reports such a role.".to_owned(),
        ..Section::default()
    }
}

pub(super) fn activity(context: &RequestContext, row: &AccessRow) -> String {
    let expiry = token_expiry(row);
    if row.held_from.is_some() {
        let until = row
            .held_until
            .map_or("now".to_owned(), |end| Time::minute(Some(end)).text().to_owned());
        format!("From {} until {until}", Time::minute(row.held_from).text())
    } else if row.locked_at.is_some() {
        format!("Locked {}", context.relative(row.locked_at).text())
    } else if row.last_login_at.is_some() {
        format!("Signed in {}", context.relative(row.last_login_at).text())
    } else if row.known_members > 0 {
        count(row.known_members, "known member")
    } else if expiry.is_empty() {
        String::new()
    } else if row.tokens_without_expiry > 0 {
        "Tokens never expire".to_owned()
    } else {
        format!("Tokens expire {}", Time::minute(row.tokens_expire_at).text())
    }
}

pub(super) fn findings_cell<'a>(names: impl Iterator<Item = &'a String>) -> Cell {
    let texts: Vec<&str> = names.map(|name| finding_text(name)).collect();
    if texts.is_empty() {
        return Cell::text("");
    }
    Cell::State(Badge::new(Tone::Warn, "Review"), sentence(&texts.join("; ")))
}

fn gaps(first: &ListAccessResponse) -> Section {
    let row = |gap: &AccessGap| {
        cluster_row(
            &gap.cluster,
            Cell::Text(format!("{} ({})", sentence(&gap.detail), gap_name(gap))),
        )
    };
    let rows: Vec<Row> = first.gaps.iter().take(GAPS_SHOWN_MAX).map(row).collect();
    Section {
        title: "Clusters that are missing from the report",
        columns: vec![column("Cluster"), column("Reason"), column("Action")],
        summary: listed(rows.len(), first.incomplete),
        rows,
        ..Section::default()
    }
}

/// The first roles of these principals, for the pages about one person.
pub(super) async fn section(
    context: &RequestContext,
    principals: Vec<String>,
    filter: Option<ClusterFilter>,
) -> Result<Section, Status> {
    if !context.may(rpcs::MANAGEMENT_LIST_ACCESS) {
        return Ok(Section::needs_role("Roles at Muster and the clusters", "accessViewer"));
    }
    let first_principal = principals.first().cloned().unwrap_or_default();
    let request = ListAccessRequest {
        principals,
        filter,
        page_size: PAGE_SIZE,
        collapse_groups: true,
        ..Default::default()
    };
    let found = api(context).list_access(request).await?.into_inner();

    let mut section = roles(context, &found.rows);
    section.summary = summary(context, &found);
    if let Some(text) = incomplete_text(&found) {
        section.summary = sentence(&text);
        section.empty.extend([" ", &section.summary]);
    }
    if !found.next_page_token.is_empty() {
        section.next_url = Some(url(PATH, &[("principal", &first_principal)]));
    }
    Ok(section)
}

pub(in crate::console) async fn export(context: &RequestContext) -> Outcome {
    let start = (api(context), Some(request(context)?));
    let pages = stream::try_unfold(start, |(mut api, request)| async move {
        let Some(request) = request else { return Ok::<_, Status>(None) };
        let page = api.list_access(request.clone()).await?.into_inner();

        let mut text = if request.page_token.is_empty() { csv_start(&page) } else { String::new() };
        text.extend(page.rows.iter().map(csv_line));
        let page_token = page.next_page_token;
        let next = (!page_token.is_empty()).then_some(ListAccessRequest { page_token, ..request });
        Ok(Some((text, (api, next))))
    });
    download::csv("access.csv", String::new(), pages.fuse().boxed_local()).await
}

pub(in crate::console) async fn refresh(context: &RequestContext) -> Outcome {
    Form::new(context, "Read the clusters again", muster("access list --refresh"), PATH)
        .effect("Each agent reads the roles of its cluster now, and not only every hour.")
        .run("Read again", async {
            api(context).refresh_access(RefreshAccessRequest::default()).await?;
            Ok("The agents are reading their clusters. Load this page again in a moment."
                .to_owned())
        })
        .await
}
