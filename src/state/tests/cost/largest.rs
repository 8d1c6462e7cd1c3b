//! The commands that take a list, or that end much at once, at their largest size.

use muster_log::command::Kind;
use muster_log::{
    Absence, AddReportedUsers, ChangeScimResource, Command, DecideRemovals, EntryChange, Finding,
    MemberChanges, RecordFindings, RemoveAccess, ReportedUser, ScimContent, ScimKind,
};
use muster_state::directory::decisions::version;
use muster_state::{State, limits};
use muster_types::sync_report::ACCESS_PART_BYTES_MAX;

use crate::command;
use crate::company::{CLIENT, CONNECTOR, Company, GROUP, address, internal, scim_id, user_id};

/// Makes a command for the state to which it is applied.
type Step = Box<dyn Fn(&State) -> Command>;

const APPROVED_REMOVALS: usize = 2_000;
const SCIM_GROUP_MEMBERS: usize = 20_000;

fn line(text: impl Into<String>) -> Step {
    let text = text.into();
    Box::new(move |_| command(&text))
}

/// A command whose last value is the time of the previous command.
fn at_its_time(text: &'static str) -> Step {
    Box::new(move |state| command(&format!("{text}={}", state.time().as_seconds())))
}

fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

/// Sequences of commands. Each begins with the company's state.
pub(super) fn all(company: &Company) -> Vec<Vec<Step>> {
    let site = |number| format!("site{}", number % company.clusters);
    let heartbeats = list(limits::HEARTBEATS_PER_COMMAND_MAX, " ", |it| format!("{}/s", site(it)));
    let sites = list(limits::CLUSTERS_PER_COMMAND_MAX.min(company.clusters), " ", site);
    let members = list(limits::MEMBERS_PER_COMMAND_MAX, ",", |it| format!("user:{}", address(it)));
    let groups = list(limits::GROUPS_PER_PRINCIPAL_MAX, " ", |it| format!("group:g{it}"));
    let user = format!("user:{}", address(7));

    vec![
        vec![line(format!("heartbeat {heartbeats} as=internal"))],
        vec![line(format!("attributes {sites} tier=production label=team:data as=root"))],
        vec![line(format!("members group:g add={members} as=root"))],
        vec![line(format!("groups {user} {groups} as=root"))],
        vec![
            line(format!("user-lock {user} as=root")),
            line(format!("user-unlock {user} as=root")),
        ],
        vec![
            line(format!("user-lock {user} as=root")),
            line(format!("user-release {user} as=root")),
        ],
        vec![line("auth-off as=root"), line("auth-on root")],
        vec![line("refresh-lease code-of-7 with=1 attempt=a as=internal")],
        vec![line(format!("access site0 agent=a bytes={ACCESS_PART_BYTES_MAX}"))],
        vec![
            line("rotation site0 as=root"),
            at_its_time("submit site0 agent=a secret=q requested"),
        ],
        vec![
            line("receiver ops urls=http://a secret=one as=root"),
            Box::new(|state| command(&format!("deliveries ops id={} as=internal", state.index()))),
        ],
        vec![line(format!("revoke-of {user} as=root"))],
        vec![line(format!("client-delete {CLIENT} as=root"))],
        vec![
            line(format!("connector-delete {CONNECTOR} as=root")),
            line("grants-delete-expired as=internal"),
            line(format!("accounts-forget {CONNECTOR} as=root")),
        ],
        mass_removal(),
        new_addresses(),
        reported_users(),
        deletion_of_a_scim_group(company),
    ]
}

fn findings_now(state: &State) -> RecordFindings {
    let connector_id = CONNECTOR.to_owned();
    RecordFindings { connector_id, asked_us: state.time().as_micros(), ..RecordFindings::default() }
}

fn mass_removal() -> Vec<Step> {
    let absence = Absence::NotFound.into();
    let finding = |number| Finding { user_id: user_id(number), absence, ..Finding::default() };
    let mut findings: Vec<Finding> = (0..APPROVED_REMOVALS).map(finding).collect();
    findings.sort_by_key(|finding| finding.user_id.clone());

    let mut steps: Vec<Step> = Vec::new();
    for part in findings.chunks(limits::FINDINGS_PER_COMMAND_MAX).map(<[_]>::to_vec) {
        steps.push(Box::new(move |state| {
            internal(Kind::RecordFindings(RecordFindings {
                findings: part.clone(),
                ..findings_now(state)
            }))
        }));
    }
    steps.push(Box::new(move |_| {
        internal(Kind::DecideRemovals(DecideRemovals {
            connector_id: CONNECTOR.to_owned(),
            version: version(&findings),
            approves: true,
            reason: None,
        }))
    }));
    steps.push(Box::new(|state| {
        internal(Kind::RemoveAccess(RemoveAccess {
            connector_id: CONNECTOR.to_owned(),
            user_ids: (0..limits::REMOVALS_PER_COMMAND_MAX).map(user_id).collect(),
            reviewed_index: state.index(),
            held: Vec::new(),
        }))
    }));
    steps
}

fn new_addresses() -> Vec<Step> {
    let change = |number| EntryChange {
        user_id: user_id(number),
        address: format!("new.{}", address(number)),
        ..EntryChange::default()
    };
    vec![Box::new(move |state| {
        let entry_changes = (0..limits::ENTRY_CHANGES_PER_COMMAND_MAX).map(change).collect();
        internal(Kind::RecordFindings(RecordFindings { entry_changes, ..findings_now(state) }))
    })]
}

fn reported_users() -> Vec<Step> {
    let user = |number| ReportedUser { address: format!("earlier{number}@x"), groups: Vec::new() };
    vec![Box::new(move |_| {
        let users = (0..limits::REPORTED_USERS_PER_COMMAND_MAX).map(user).collect();
        internal(Kind::AddReportedUsers(AddReportedUsers {
            connector_id: CONNECTOR.to_owned(),
            users,
        }))
    })]
}

fn deletion_of_a_scim_group(company: &Company) -> Vec<Step> {
    let group = || ChangeScimResource {
        connector_id: CONNECTOR.to_owned(),
        id: 1,
        kind: ScimKind::Group.into(),
        ..ChangeScimResource::default()
    };
    let added = (0..SCIM_GROUP_MEMBERS.min(company.people)).map(scim_id).collect();
    let creation = ChangeScimResource {
        content: Some(ScimContent { name: GROUP.to_owned(), ..ScimContent::default() }),
        members: Some(MemberChanges { added, ..MemberChanges::default() }),
        ..group()
    };

    vec![
        Box::new(move |_| internal(Kind::ChangeScimResource(creation.clone()))),
        Box::new(move |state| {
            let revision = state
                .directory_view()
                .scim_table(CONNECTOR)
                .get(ScimKind::Group, 1)
                .unwrap()
                .revision;
            internal(Kind::ChangeScimResource(ChangeScimResource { revision, ..group() }))
        }),
    ]
}
