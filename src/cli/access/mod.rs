//! `muster access …`: who has which role where.

mod own;
mod past;
pub(crate) mod review;
mod tokens;
pub(crate) mod withdrawal;

use std::time::Duration;

use clap::{Args, Subcommand};
use muster_base::calendar::TimeInput;
use muster_proto::v1::{
    BoundRole, ClusterFilter, DescribeUserRequest, GetAccessRequest, GetAccessResponse,
    GetOwnAccessRequest, GetOwnAccessResponse, LeftoverRole, ListAccessRequest,
};
use muster_state::auth::user_name::UserName;
use muster_state::fleet::OWN_ID;
use muster_text::go_duration;
use muster_views::management::{end_text, resource_text};
use serde::Serialize;

use self::review::ReviewFormat;
use crate::arguments::listing::Headers;
use crate::arguments::literal;
use crate::arguments::times::past_period;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::cluster::filter::{Filter, Selection};
use crate::cluster::ids::split_ids;
use crate::cluster::list::fetch_ids;
use crate::cluster::no_match;
use crate::cluster::sample::SampleJson;
use crate::cluster::{fleet_failure, sample};
use crate::format::go_format::time_json;
use crate::format::relative_time::ago;
use crate::format::table::{Table, or_dash, properties};
use crate::output::{self, Exit, Failure};
use crate::policy::format::{PolicyJson, policy_json};
use crate::user::description::Description;
use crate::user::locks::{LockJson, lock_json};

/// Review who has which role where.
#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// Print who has which role in which cluster, and why.
    ///
    /// The table shows a group as one row, unless its role has a finding or you add `--members`. JSON and CSV have all members.
    /// The exit code is 7 if the report lacks a cluster or is outdated for one.
    List(Box<Query>),
    /// Print the roles of one user, group or robot, and why it has them.
    ///
    /// Without a name, print your own clusters, your roles there, and how to connect. That needs no role.
    Describe(Box<Query>),
    #[command(subcommand)]
    Token(Box<tokens::Token>),
}

pub(crate) async fn run(command: Access, invocation: &Invocation) -> Result<(), Failure> {
    let (query, is_describe) = match command {
        Access::List(query) => (query, false),
        Access::Describe(query) => (query, true),
        Access::Token(command) => return Box::pin(command.run(invocation)).await,
    };
    let server = query.connection.connect(invocation).await?;
    match query.own_access(&server, is_describe).await? {
        Some(access) if query.output == ReviewFormat::Json => {
            output::data(&output::json_text(own::json(&access)))
        }
        Some(access) => output::data(&own::text(&access, server.address.is_local())),
        None => query.run(server, invocation).await.map_err(with_hint_of_own_clusters),
    }
}

fn with_hint_of_own_clusters(failure: Failure) -> Failure {
    if !failure.needs_role() {
        return failure;
    }
    failure
        .hint("to see your own clusters, which needs no role, run `muster access describe --mine`")
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Query {
    /// Email address or login name of a user, or `group:NAME` or `robot:NAME`. By default, `list` prints everybody.
    principal: Option<String>,
    /// Print the roles of everybody, at Muster and at the clusters.
    #[arg(long, conflicts_with = "principal")]
    all: bool,
    /// Print your own clusters, even if you may read the roles of everybody.
    #[arg(long, conflicts_with_all = ["principal", "all"])]
    mine: bool,
    /// Only these roles of the report.
    #[arg(long, value_name = "ROLE", value_delimiter = ',')]
    role: Vec<String>,
    /// Only roles of locked users, administrators outside policies, roles of `allClusterUsers`, and
    /// robots with a token that never expires.
    #[arg(long)]
    findings: bool,
    /// Only the roles that apply to this project: on it, on its repos, and on its cluster.
    #[arg(long, value_name = "NAME", value_parser = literal::one_name)]
    project: Option<String>,
    /// Only the roles that apply to this repo: on it, on its project, and on its cluster.
    #[arg(long, value_name = "[PROJECT/]NAME", value_parser = literal::one_name)]
    repo: Option<String>,
    /// Show the members of groups in the table too.
    #[arg(long)]
    members: bool,
    /// The roles at this time, such as `2030-03-15T12:00:00Z` or `30d`.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["since", "until"])]
    at: Option<TimeInput>,
    /// The roles that held at some time since this one.
    #[arg(long, value_name = "TIME")]
    since: Option<TimeInput>,
    /// The roles that held at some time until this one.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// Request fresh data from the agents first. Otherwise the members of groups can be an hour old.
    #[arg(long)]
    refresh: bool,
    /// How long `--refresh` waits for the agents.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = go_duration::parse)]
    wait: Duration,
    /// Only the clusters with these IDs.
    #[arg(long, value_name = "ID")]
    cluster: Vec<String>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: ReviewFormat,
    #[command(flatten)]
    headers: Headers,
    #[command(flatten)]
    connection: Connection,
    // The last ones, as clap continues their heading.
    #[command(flatten, next_help_heading = "Filter")]
    filter: Filter,
    #[command(flatten)]
    selection: Selection,
}

impl Query {
    /// The clusters of the caller, if the command asks for those.
    async fn own_access(
        &self,
        server: &Server,
        is_describe: bool,
    ) -> Result<Option<GetOwnAccessResponse>, Failure> {
        if self.mine && self.has_options_of_review() {
            return Err(Failure::new("--mine takes no filter, and prints only a table or JSON")
                .exit(Exit::Usage));
        }
        if !(self.mine || is_describe) || self.has_options_of_review() {
            return Ok(None);
        }

        let response =
            server.call(server.management().get_own_access(GetOwnAccessRequest {})).await;
        let access = match response {
            Ok(access) => access,
            // The server's auth is off.
            Err(status) if !self.mine && status.code() == tonic::Code::Unimplemented => {
                return Ok(None);
            }
            Err(status) => {
                return Err(fleet_failure(server, "cannot get your clusters from", &status));
            }
        };

        // Scripts of reviewers get the roles of everybody with this command.
        let is_script = !UserName::is_user(&access.principal) || self.output != ReviewFormat::Table;
        let wants_review = access.may_review && is_script && !self.mine;
        Ok((!wants_review).then_some(access))
    }

    fn has_options_of_review(&self) -> bool {
        let has_name = self.principal.is_some() || self.all;
        let has_filter = !self.includes_muster()
            || self.selection.needs_details()
            || !self.role.is_empty()
            || self.findings;
        has_name || has_filter || self.refresh || self.wants_rows()
    }

    fn is_about_past(&self) -> bool {
        self.at.or(self.since).or(self.until).is_some()
    }

    fn wants_rows(&self) -> bool {
        let is_about_resource = self.project.is_some() || self.repo.is_some();
        is_about_resource
            || self.members
            || self.is_about_past()
            || self.headers.no_headers
            || [ReviewFormat::Csv, ReviewFormat::Name].contains(&self.output)
    }

    async fn run(mut self, server: Server, invocation: &Invocation) -> Result<(), Failure> {
        split_ids(&server, &mut self.cluster).await;

        let filter = Some(self.cluster_filter(&server).await?);
        let with_muster = self.includes_muster();
        let wants_rows = self.wants_rows();
        if !with_muster && self.cluster.is_empty() && self.principal.is_none() {
            output::write_stderr_line("note: the filter leaves out the roles at Muster itself");
        }

        let period = past_period(self.at.or(self.since), self.until, &invocation.environment);
        if let (Some(_), Some(time)) = (self.at, period.start) {
            output::write_stderr_line(&format!(
                "note: these are the roles at {}",
                period.zone.describe(time.seconds)
            ));
        } else if let Some(period) = period.describe() {
            output::write_stderr_line(&format!("note: these are the roles {period}"));
        }
        let request = ListAccessRequest {
            since: period.start,
            until: if self.at.is_some() { period.start } else { period.end },
            project: self.project.unwrap_or_default(),
            repo: self.repo.unwrap_or_default(),
            filter,
            with_muster,
            principals: Vec::from_iter(self.principal.clone()),
            roles: self.role,
            findings_only: self.findings,
            collapse_groups: !self.members
                && (self.output == ReviewFormat::Table
                    || (self.principal.is_some() && !wants_rows)),
            ..ListAccessRequest::default()
        };

        let principal = match self.principal {
            Some(principal) if !wants_rows => principal,
            Some(_) | None => {
                if self.refresh && (request.since.is_some() || request.until.is_some()) {
                    // The history does not show which reports are pending.
                    let present = ListAccessRequest {
                        since: None,
                        until: None,
                        page_size: 1,
                        ..request.clone()
                    };
                    let refreshed =
                        review::refresh(&server, &present, self.wait, invocation).await?;
                    let page = review::fetch_page(&server, &request).await?;
                    review::print(&server, request, page, self.output, self.headers).await?;
                    return review::require_complete(&refreshed);
                }
                let page = if self.refresh {
                    review::refresh(&server, &request, self.wait, invocation).await?
                } else {
                    review::fetch_page(&server, &request).await?
                };
                return review::print(&server, request, page, self.output, self.headers).await;
            }
        };

        if self.refresh {
            let filter = request.filter.clone();
            let only_gaps = ListAccessRequest { filter, page_size: 1, ..Default::default() };
            review::refresh(&server, &only_gaps, self.wait, invocation).await?;
        }

        let (description, access) = describe(&server, principal, request).await?;
        if self.output == ReviewFormat::Table {
            return output::data(&description.text);
        }
        output::data(&output::json_text(description.reported.added_to(access_json(&access))))
    }

    /// `--managed` only leaves out clusters that have no rows, so the review stays complete.
    fn includes_muster(&self) -> bool {
        self.cluster.is_empty()
            && self.filter.to_message() == ClusterFilter::default()
            && self.selection.admits_all_managed()
    }

    /// The server does not know the filters of a [`Selection`], so these become a list of IDs.
    async fn cluster_filter(&self, server: &Server) -> Result<ClusterFilter, Failure> {
        no_match::warn_of_filter(server, &self.filter.to_message()).await;

        let filter = ClusterFilter { ids: self.cluster.clone(), ..self.filter.to_message() };
        let is_selected = self.selection.needs_details() || !self.selection.prefix.is_empty();
        // The past also has deleted clusters.
        let has_ids_to_check =
            self.principal.is_none() && !self.cluster.is_empty() && !self.is_about_past();
        if !is_selected && !has_ids_to_check {
            return Ok(filter);
        }

        let mut ids = Vec::from_iter(fetch_ids(server, Some(filter), &self.selection).await?);

        // A report that silently left out a mistyped cluster would look complete.
        if let Some(missing) = self.cluster.iter().find(|id| !ids.contains(id)) {
            return Err(
                Failure::new(format!("no cluster {missing} matches")).hint("muster cluster list")
            );
        }
        if ids.is_empty() {
            if !self.includes_muster() {
                return Err(Failure::new("no cluster matches").hint("muster cluster list"));
            }
            output::write_stderr_line("note: no cluster is managed");
            // An empty list would select all clusters.
            ids.push(OWN_ID.to_owned());
        }
        Ok(ClusterFilter { ids, ..ClusterFilter::default() })
    }
}

/// Describes the person behind a name, and returns the policies for exactly that name.
async fn describe(
    server: &Server,
    name: String,
    request: ListAccessRequest,
) -> Result<(Description, GetAccessResponse), Failure> {
    let policies_for = async |principal: String| {
        let question = GetAccessRequest { principal, filter: request.filter.clone() };
        let response = server.call(server.management().get_access(question)).await;
        response.map_err(|status| fleet_failure(server, "cannot get roles from", &status))
    };
    let named = policies_for(name.clone()).await?;

    // This fails for groups, robots and unknown users, and without the role accessViewer.
    let question = DescribeUserRequest { user: name };
    let person = server.call(server.management().describe_user(question)).await.ok();
    let mut access = Vec::new();
    for address in person.iter().flat_map(|person| &person.access) {
        if address.principal.eq_ignore_ascii_case(&named.principal) {
            access.push(named.clone());
        } else {
            access.push(policies_for(address.principal.clone()).await?);
        }
    }
    if access.is_empty() {
        access.push(named.clone());
    }
    Ok((Description::fetch(server, person.as_ref(), &access, request).await, named))
}

pub(crate) fn access_text(access: &GetAccessResponse) -> String {
    let grants = Table::of(access.grants.iter().filter_map(|it| Some((it, it.policy.as_ref()?))))
        .column("ROLES", |(_, policy)| policy.roles.join(", "))
        .column("ON", |(_, policy)| resource_text(&policy.project))
        .column("POLICY", |(_, policy)| &policy.name)
        .column("THROUGH", |(grant, _)| grant.through.join(", "))
        .column("IN", |(grant, _)| sample::text(grant.clusters.as_ref()))
        .column("ENDS", |(_, policy)| end_text(policy))
        .text_or("no policy grants a role");
    let leftovers =
        Table::of(access.leftovers.iter().filter_map(|it| Some((it, it.role.as_ref()?))))
            .column("LEFT BEHIND", |(_, bound)| &bound.role)
            .column("ON", |(_, bound)| resource_text(&bound.project))
            .column("THROUGH", |(_, bound)| &bound.principal)
            .column("IN", |(leftover, _)| sample::text(leftover.clusters.as_ref()))
            .column("REASON", |(leftover, _)| &leftover.reason)
            .section("");
    format!("{}\n{grants}{leftovers}", principal_properties(access))
}

fn principal_properties(access: &GetAccessResponse) -> String {
    let now = access.time.as_ref();
    let mut lines = vec![("principal", access.principal.clone())];
    if UserName::is_user(&access.principal) {
        let groups = match access.groups_seen_at.as_ref() {
            None => "not known, so policies for the user's groups are not listed".to_owned(),
            seen => format!("{} (seen {})", or_dash(&access.groups.join(", ")), ago(seen, now)),
        };
        lines.push(("groups", groups));
    }
    if let Some(lock) = &access.lock {
        let since = ago(lock.locked_at.as_ref(), now);
        lines.push(("locked", format!("{since}; the roles apply again after an unlock")));
    }
    properties(&lines)
}

#[derive(Serialize)]
struct LeftoverJson<'a> {
    role: String,
    project: String,
    principal: String,
    reason: &'a str,
    clusters: SampleJson,
}

fn leftover_json(leftover: &LeftoverRole) -> LeftoverJson<'_> {
    let BoundRole { project, principal, role, .. } = leftover.role.clone().unwrap_or_default();
    LeftoverJson {
        role,
        project,
        principal,
        reason: &leftover.reason,
        clusters: sample::json(leftover.clusters.as_ref()),
    }
}

#[derive(Serialize)]
pub(crate) struct AccessJson<'a> {
    principal: &'a str,
    groups: &'a [String],
    groups_seen_at: Option<String>,
    lock: Option<LockJson<'a>>,
    grants: Vec<GrantJson<'a>>,
    leftovers: Vec<LeftoverJson<'a>>,
}

#[derive(Serialize)]
struct GrantJson<'a> {
    policy: Option<PolicyJson<'a>>,
    through: &'a [String],
    clusters: SampleJson,
}

pub(crate) fn access_json(access: &GetAccessResponse) -> AccessJson<'_> {
    let grants = access.grants.iter().map(|it| GrantJson {
        policy: it.policy.as_ref().map(policy_json),
        through: &it.through,
        clusters: sample::json(it.clusters.as_ref()),
    });
    AccessJson {
        principal: &access.principal,
        groups: &access.groups,
        groups_seen_at: time_json(access.groups_seen_at.as_ref()),
        lock: access.lock.as_ref().map(lock_json),
        grants: grants.collect(),
        leftovers: access.leftovers.iter().map(leftover_json).collect(),
    }
}
