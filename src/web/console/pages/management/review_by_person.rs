//! The access review with one row for each user, group or robot. The members of a group have rows only for findings.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::{AccessRow, ListAccessRequest, ListAccessResponse};
use muster_state::auth::user_name::UserName;
use muster_views::review::MUSTER;
use tonic::Status;

use super::review::{PATH, activity, findings_cell};
use super::{api, user_access};
use crate::console::pages::section::{Cell, Row, Section, column, optional, page_size};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Time, count_of};

#[derive(Default)]
struct Holder {
    /// The clusters of each kind of grant.
    grants: BTreeMap<Grant, BTreeSet<String>>,
    findings: BTreeSet<String>,
    activity: String,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    role: String,
    is_at_muster: bool,
    /// Such as ` on some repos`; empty for a whole cluster.
    scope: &'static str,
    /// Empty if the role is permanent.
    end: String,
}

/// `found` is the first page for the request.
pub(super) async fn section(
    context: &RequestContext,
    mut request: ListAccessRequest,
    mut found: ListAccessResponse,
) -> Result<Section, Status> {
    let mut holders: BTreeMap<String, Holder> = BTreeMap::new();
    loop {
        for row in found.rows {
            holders.entry(row.principal.clone()).or_default().add(context, row);
        }
        request.page_token = found.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
        found = api(context).list_access(request.clone()).await?.into_inner();
    }

    let mut holders = Vec::from_iter(holders);
    holders.sort_by_key(|(name, holder)| (holder.findings.is_empty(), !UserName::is_user(name)));
    let start: usize = context.get("skip").parse().unwrap_or(0);
    let end = start.saturating_add(page_size());
    let page_url = |skip: &str| context.url_with(PATH, &[("skip", skip)]);
    Ok(Section {
        title: "Who has access",
        columns: vec![
            column("Who"),
            column("Roles"),
            optional("State"),
            column("Finding"),
            column("Action"),
        ],
        rows: holders.iter().take(end).skip(start).map(|(name, holder)| holder.row(name)).collect(),
        empty: "No cluster reports such a role.".to_owned(),
        first_url: (start > 0).then(|| page_url("")),
        next_url: (end < holders.len()).then(|| page_url(&end.to_string())),
        ..Section::default()
    })
}

impl Holder {
    fn add(&mut self, context: &RequestContext, row: AccessRow) {
        if self.activity.is_empty() || row.tokens_without_expiry > 0 {
            self.activity = activity(context, &row);
        }
        self.findings.extend(row.findings);

        let scope = match row.resource.split_once(' ') {
            Some(("repo", _)) => " on some repos",
            Some(_) => " on some projects",
            None => "",
        };
        let grant = Grant {
            role: if row.role.is_empty() {
                "an account without roles".to_owned()
            } else {
                row.role
            },
            is_at_muster: row.cluster == MUSTER,
            scope,
            end: Time::minute(row.ends_at).text().to_owned(),
        };
        self.grants.entry(grant).or_default().insert(row.cluster);
    }

    fn row(&self, name: &str) -> Row {
        let roles: Vec<String> = self.grants.iter().map(|(grant, ids)| grant.text(ids)).collect();
        let details = if UserName::is_user(name) { user_access::PATH } else { PATH };
        Row {
            name: name.to_owned(),
            cells: vec![
                Cell::Text(roles.join("; ")),
                Cell::text(&self.activity),
                findings_cell(self.findings.iter()),
                Cell::Action("Details", url(details, &[("principal", name)])),
            ],
        }
    }
}

impl Grant {
    fn text(&self, clusters: &BTreeSet<String>) -> String {
        let Grant { role, scope, end, .. } = self;
        let place = match Vec::from_iter(clusters).as_slice() {
            _ if self.is_at_muster => "at Muster".to_owned(),
            [only] => format!("in {only}"),
            all => format!("in {}", count_of(all, "cluster")),
        };
        let until = if end.is_empty() { "" } else { " until " };
        format!("{role}{scope} {place}{until}{end}")
    }
}
