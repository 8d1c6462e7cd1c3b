//! What a lock does not end, as `user lock` and `user describe-lock` show it.

use std::time::Duration;

use muster_proto::v1::{
    ListAccessRequest, ListRemainingAccessRequest, ListRemainingAccessResponse,
};
use muster_text::escape::escape_line;
use muster_views::users::{LIST_INCOMPLETE, NOT_LISTED};
use serde::Serialize;
use tonic::{Code, Status};

use crate::access::review;
use crate::client::connect::{Invocation, Server};
use crate::format::table::Table;

/// How long the agents get to report their current roles.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(10);

/// The commands do not fail without it, because it needs another role than the lock.
pub(super) struct Checklist(Result<ListRemainingAccessResponse, Status>);

#[derive(Serialize)]
pub(super) struct ChecklistJson<'a> {
    complete: bool,
    items: Vec<ItemJson<'a>>,
}

#[derive(Serialize)]
struct ItemJson<'a> {
    description: &'a str,
    cluster: &'a str,
    command: &'a str,
}

impl Checklist {
    pub(super) async fn fetch(
        server: &Server,
        user: &str,
        wait: Duration,
        invocation: &Invocation,
    ) -> Checklist {
        // The last reports can be an hour old. If this fails, the list is refused or marked as incomplete.
        let roles = ListAccessRequest {
            principals: vec![user.to_owned()],
            page_size: 1,
            ..ListAccessRequest::default()
        };
        drop(
            Box::pin(review::refresh(server, &roles, wait.min(REFRESH_WAIT_MAX), invocation)).await,
        );

        let request = ListRemainingAccessRequest { user: user.to_owned() };
        Checklist(server.call(server.management().list_remaining_access(request)).await)
    }

    pub(super) fn text(&self) -> String {
        let found = match &self.0 {
            Ok(found) => found,
            Err(status) => {
                let is_denied = status.code() == Code::PermissionDenied;
                let why =
                    if is_denied { "that needs the role accessViewer" } else { status.message() };
                return format!("\nWhat remains is not listed: {}\n", escape_line(why));
            }
        };

        let table = Table::of(&found.items)
            .column("REMAINS", |it| &it.description)
            .column("COMMAND", |it| &it.command)
            .text_or("Muster knows of no remaining role or robot token.");
        let mut text = format!("\n{table}{NOT_LISTED}\n");
        if !found.complete {
            text.extend([LIST_INCOMPLETE, "\n"]);
        }
        text
    }

    /// None if it cannot be read.
    pub(super) fn json(&self) -> Option<ChecklistJson<'_>> {
        let found = self.0.as_ref().ok()?;
        let items = found.items.iter().map(|it| ItemJson {
            description: &it.description,
            cluster: &it.cluster,
            command: &it.command,
        });
        Some(ChecklistJson { complete: found.complete, items: items.collect() })
    }
}
