//! The directories that Muster follows, whom they have removed, and what their brakes hold.

use muster_proto::v1::{
    DecideRemovalsRequest, Directory, HeldReason, ListDirectoriesRequest, Removal, Removals,
};
use muster_state::rpcs;
use muster_views::directory::{
    DirectoryState, fields, keep_only_reason, last_contact, protocol, total,
};
use tonic::Status;

use super::Style;
use super::users::user_url;
use super::{Page, api, facts};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::pages::section::{Cell, Row, Section, column, optional};
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Tone, count};

fn directory_url(connector: &str) -> String {
    url("/console/users/directory", &[("connector", connector)])
}

fn badge(directory: &Directory) -> Badge {
    match DirectoryState::of(directory) {
        DirectoryState::Held => Badge::new(Tone::Bad, "Needs approval"),
        DirectoryState::Failing => Badge::new(Tone::Warn, "Failing"),
        DirectoryState::Waiting => Badge::new(Tone::Idle, "Waiting"),
        DirectoryState::Incomplete => Badge::new(Tone::Warn, "Incomplete"),
        DirectoryState::Followed => Badge::new(Tone::Good, "Synchronized"),
    }
}

/// None if no connector follows a directory, as during an upgrade.
pub(super) async fn overview(context: &RequestContext) -> Option<Section> {
    let found = api(context).list_directories(ListDirectoriesRequest::default()).await.ok()?;
    let directories = found.into_inner().directories;
    if directories.is_empty() {
        return None;
    }

    let row = |directory: &Directory| Row {
        name: directory.connector.clone(),
        cells: vec![
            Cell::State(badge(directory), String::new()),
            Cell::text(protocol(directory)),
            Cell::Time(context.relative(last_contact(directory))),
            Cell::Action("Details", directory_url(&directory.connector)),
        ],
    };
    Some(Section {
        title: "Directories",
        columns: vec![
            column("Connector"),
            column("State"),
            optional("Protocol"),
            optional("Last contact"),
            column("Action"),
        ],
        rows: directories.iter().map(row).collect(),
        ..Section::default()
    })
}

async fn find(context: &RequestContext) -> Result<Directory, Status> {
    let connector = context.get("connector").to_owned();
    if connector.is_empty() {
        return Err(Status::invalid_argument("the URL does not specify a connector"));
    }
    let found = api(context).list_directories(ListDirectoriesRequest { connector }).await?;
    present(found.into_inner().directories.pop())
}

pub(in crate::console) async fn describe(context: &RequestContext) -> Outcome {
    let directory = find(context).await?;
    let id = directory.connector.as_str();
    let command = muster("directory describe").argument(id);
    let mut page = Page::new(context.frame(&format!("Directory of {id}"), command));
    page.facts = facts(fields(&directory, &|time| context.relative(Some(time)).text().to_owned()));

    if total(directory.held.as_ref()) > 0 {
        let text = "A mass removal is paused until you approve it, so these users keep their access. If it is a \
                    mistake, repair the directory or the connector.";
        let parameters = [("connector", id), ("held", &directory.held_version)];
        page.banner(Tone::Bad, text.to_owned());
        page.offer(
            rpcs::MANAGEMENT_DECIDE_REMOVALS,
            Style::Danger,
            "Approve",
            &url("/console/users/approve", &parameters),
        );
        page.sections.push(held_reasons(context, &directory));
        page.sections.push(removals(context, "Waiting for approval", directory.held.as_ref()));
    }
    for gap in &directory.gaps {
        let tone = if gap.is_incident { Tone::Bad } else { Tone::Warn };
        page.banner(tone, format!("{} {}", gap.text, gap.remedy));
    }
    if directory.gaps.iter().any(|gap| !gap.subjects.is_empty()) {
        page.sections.push(not_covered(context, &directory));
    }
    page.sections.push(removals(context, "Removed", directory.removed.as_ref()));
    Ok(context.show(&page))
}

fn removals(context: &RequestContext, title: &'static str, removals: Option<&Removals>) -> Section {
    let section = Section {
        title,
        columns: vec![column("Address"), column("Reason"), optional("Time"), column("Action")],
        empty: "This directory has removed nobody.".to_owned(),
        ..Section::default()
    };
    let rows = removals.iter().flat_map(|all| &all.listed).map(|it| (it.address.clone(), it));
    let after = format!("after-{}", title.to_lowercase());
    section.paged(context, &after, rows, |address, removal: &Removal| {
        vec![
            Cell::text(&removal.reason),
            Cell::Time(context.relative(removal.time)),
            Cell::Action("Details", user_url(address)),
        ]
    })
}

fn held_reasons(context: &RequestContext, directory: &Directory) -> Section {
    let row = |reason: &HeldReason| {
        let parameters = [
            ("connector", directory.connector.as_str()),
            ("reason", &reason.name),
            ("held", &reason.version),
        ];
        Row {
            name: reason.text.clone(),
            cells: vec![
                Cell::text(&reason.users.to_string()),
                Cell::Action("Decide", url("/console/users/approve", &parameters)),
            ],
        }
    };
    let mut columns = vec![column("Reason"), column("Users")];
    if context.may(rpcs::MANAGEMENT_DECIDE_REMOVALS) {
        columns.push(column("Action"));
    }
    Section {
        title: "Reasons",
        columns,
        rows: directory.held_reasons.iter().map(row).collect(),
        ..Section::default()
    }
}

fn not_covered(context: &RequestContext, directory: &Directory) -> Section {
    let section = Section {
        title: "Not covered",
        columns: vec![column("User or group"), column("Gap")],
        ..Section::default()
    };
    let rows =
        directory.gaps.iter().flat_map(|gap| gap.subjects.iter().map(move |it| (it.clone(), gap)));
    section
        .paged(context, "after-gap", rows, |_, gap| vec![Cell::text(&gap.kind.replace('_', " "))])
}

pub(in crate::console) async fn approve(context: &RequestContext) -> Outcome {
    let mut directory = find(context).await?;
    let reason = context.get("reason");
    if !reason.is_empty() && !keep_only_reason(&mut directory, reason) {
        return Err(Status::not_found(
            "no removal of users with this cause awaits approval: reload the directory's page",
        ));
    }
    let id = directory.connector.as_str();
    // The version comes from the page that showed the list, so that no user is removed unseen.
    let version = context.get("held");
    let users = count(total(directory.held.as_ref()), "user");

    let command =
        muster("directory approve").argument(id).flag("--reason", reason).flag("--held", version);
    Form::new(context, "Approve the removals", command, &directory_url(id))
        .effect(format!(
            "{users} will be locked or lose groups, at Muster and at all managed clusters. \
             Further mass removals still need approval."
        ))
        .field(Field::hidden("held", version))
        .field(Field::hidden("reason", reason))
        .confirm_name(id)
        .run("Approve", async {
            let request = DecideRemovalsRequest {
                connector: id.to_owned(),
                version: version.to_owned(),
                reason: reason.to_owned(),
                approve: true,
            };
            api(context).decide_removals(request).await?;
            Ok(format!("The removal of {users} is approved."))
        })
        .await
}
