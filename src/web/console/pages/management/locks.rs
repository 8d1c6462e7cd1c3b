//! The locked users, and which clusters have confirmed each lock.

use muster_proto::v1::{
    ClusterLock, DescribeLockRequest, ListLocksRequest, ListLocksResponse,
    ListRemainingAccessRequest, LockState, LockStatus,
};
use muster_state::rpcs;
use muster_views::management::{is_unmatched, lock_state};
use muster_views::urgency;
use muster_views::users::{LIST_INCOMPLETE, NOT_LISTED};
use tonic::Status;

use super::Style;
use super::lock_actions::LOCK_PATH;
use super::{Button, Instructions, NOT_MANAGED, Page, api, facts, listed, user_access};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::pages::section::{Cell, Filter, Row, Section, column, optional};
use crate::console::pages::status_card::StatusCard;
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, cluster_url, count, number, sentence};

pub(super) const PATH: &str = "/console/locks";

const FILTERS: &[Filter] =
    &[Filter { name: "text", label: "User", example: "Part of the address" }];
/// The API has no search for locks, and counts the clusters for each of its pages.
const SEARCHED_PAGES_MAX: usize = 10;

const UNMATCHED: Badge = Badge::new(Tone::Warn, "Check the spelling");
pub(super) const UNMATCHED_TEXT: &str = "This lock matched nobody who has signed in through Muster. Check the spelling: if the address is mistyped, the person still has access.";
const UNREACHABLE: Badge = Badge::new(Tone::Warn, "Unreachable");
const PENDING: Badge = Badge::new(Tone::Info, "Pending");
const CONFIRMED: Badge = Badge::new(Tone::Good, "Confirmed");

pub(super) fn lock_url(user: &str) -> String {
    url("/console/locks/user", &[("user", user)])
}

/// The clusters that are in one state.
struct Group {
    state: LockState,
    badge: Badge,
    clusters: u64,
    meaning: &'static str,
}

/// The groups that need attention come first.
fn groups(status: &LockStatus) -> Vec<Group> {
    let is_locked = status.lock.as_ref().is_some_and(|lock| lock.unlocked_at.is_none());
    vec![
        Group {
            state: LockState::Unreachable,
            badge: UNREACHABLE,
            clusters: status.unreachable,
            meaning: "These clusters have not applied the lock or unlock. Fix the problem shown for \
                 each cluster.",
        },
        Group {
            state: LockState::Pending,
            badge: PENDING,
            clusters: status.pending,
            meaning: "The agents of these clusters are expected to confirm soon.",
        },
        Group {
            state: LockState::Unmanaged,
            badge: if is_locked { Badge { tone: Tone::Warn, ..NOT_MANAGED } } else { NOT_MANAGED },
            clusters: status.unmanaged,
            meaning: if is_locked {
                "The user's tokens stay valid in these clusters."
            } else {
                "They have no agent."
            },
        },
        Group {
            state: LockState::Confirmed,
            badge: CONFIRMED,
            clusters: status.confirmed,
            meaning: if status.lock.as_ref().is_some_and(is_unmatched) {
                "These clusters enforce the lock for exactly this address."
            } else if is_locked {
                "These clusters have revoked the user's tokens."
            } else {
                "The user can use these clusters again."
            },
        },
    ]
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let include_unlocked = !context.get("all").is_empty();
    let found = list(context, include_unlocked).await?;

    let (words, text, all) = if include_unlocked {
        ("user list-locks --all", "Hide unlocked users", "")
    } else {
        ("user list-locks", "Show unlocked users", "1")
    };
    let mut page = Page::new(context.frame("Locks", muster(words)));
    page.buttons.push(Button { text, url: url(PATH, &[("all", all)]), style: Style::Plain });
    page.offer(rpcs::MANAGEMENT_LOCK_USER, Style::Primary, "Lock a user", "/console/locks/new");

    if !found.lost.is_empty() {
        let text = format!(
            "Some agents keep locks of these users that Muster lacks, so they can sign in everywhere else. \
             Lock or unlock each of them: {}",
            found.lost.join(", ")
        );
        page.banner(Tone::Bad, text);
    }
    if !found.next_page_token.is_empty() {
        let text = format!(
            "This page searches only the first {} locks. For another user, search on the page People.",
            found.locks.len()
        );
        page.banner(Tone::Idle, text);
    }

    page.filters = FILTERS;
    page.sections.push(users_section(context, &found.locks));
    Ok(context.show(&page))
}

fn users_section(context: &RequestContext, statuses: &[LockStatus]) -> Section {
    let section = Section {
        title: "Users",
        columns: vec![
            column("User"),
            column("State"),
            column("Clusters"),
            optional("Reason"),
            column("Action"),
        ],
        empty: "No user is locked. A lock blocks the logins of someone who has left, and revokes \
                their tokens in all managed clusters:"
            .to_owned(),
        first_step: "muster user lock USER",
        ..Section::default()
    };
    let user = |status: &LockStatus| status.lock.as_ref().map_or_default(|lock| lock.user.clone());
    let locks = statuses.iter().map(|status| (user(status), status));
    let order = |status: &&LockStatus| Some(urgency::of_lock(status));
    section.urgent_first(context, "after", locks, order, |_, status| cells(context, status))
}

/// The first pages of the API as one.
async fn list(
    context: &RequestContext,
    include_unlocked: bool,
) -> Result<ListLocksResponse, Status> {
    let mut all = ListLocksResponse::default();
    for _ in 0..SEARCHED_PAGES_MAX {
        let request = ListLocksRequest { page_token: all.next_page_token, include_unlocked };
        let found = api(context).list_locks(request).await?.into_inner();
        all.locks.extend(found.locks);
        all.lost.extend(found.lost);
        all.next_page_token = found.next_page_token;
        if all.next_page_token.is_empty() {
            break;
        }
    }
    Ok(all)
}

fn cells(context: &RequestContext, status: &LockStatus) -> Vec<Cell> {
    let lock = status.lock.clone().unwrap_or_default();
    let groups = groups(status);
    let all = count(groups.iter().map(|group| group.clusters).sum(), "cluster");
    let clusters = groups.iter().find(|group| group.clusters > 0).map_or_else(
        || Cell::text(""),
        |group| Cell::State(group.badge, format!("{} of {all}", number(group.clusters))),
    );
    let state = sentence(&lock_state(&lock, |time| context.relative(time).text().to_owned()));
    let state = if is_unmatched(&lock) { Cell::State(UNMATCHED, state) } else { Cell::Text(state) };
    let details = Cell::Action("Details", lock_url(&lock.user));
    vec![state, clusters, Cell::text(&lock.reason), details]
}

pub(in crate::console) async fn describe(context: &RequestContext) -> Outcome {
    let request = DescribeLockRequest { user: context.get("user").to_owned() };
    let found = api(context).describe_lock(request).await?.into_inner();
    let status = present(found.status)?;
    let lock = present(status.lock.clone())?;

    let user = lock.user.as_str();
    let mut page = Page::new(context.frame(user, muster("user describe-lock").argument(user)));
    let access = url(user_access::PATH, &[("principal", user)]);
    page.buttons.push(Button { text: "See the roles", url: access, style: Style::Plain });

    if is_unmatched(&lock) {
        page.banner(Tone::Warn, UNMATCHED_TEXT.to_owned());
    }

    let exact = |time| Time::exact(time).text().to_owned();
    let mut fields = vec![
        ("locked", exact(lock.locked_at)),
        ("locked by", lock.locked_by.clone()),
        ("reason", lock.reason.clone()),
    ];
    if lock.unlocked_at.is_some() {
        page.offer(
            rpcs::MANAGEMENT_LOCK_USER,
            Style::Danger,
            "Lock again",
            &url(LOCK_PATH, &[("user", user)]),
        );
        page.banner(Tone::Idle, "The user is no longer locked.".to_owned());
        fields.push(("unlocked", exact(lock.unlocked_at)));
    } else {
        page.offer(
            rpcs::MANAGEMENT_UNLOCK_USER,
            Style::Plain,
            "Unlock",
            &url("/console/locks/unlock", &[("user", user)]),
        );
        page.offer(
            rpcs::MANAGEMENT_WITHDRAW_ROLES,
            Style::Danger,
            "Release",
            &url("/console/locks/release", &[("user", user)]),
        );
        if found.released_at.is_some() {
            fields.push(("released", exact(found.released_at)));
            page.banner(
                Tone::Idle,
                "The address stays locked until its next owner signs in.".to_owned(),
            );
        }
        fields.push(("ID tokens expire", exact(lock.id_tokens_expire_at)));
        fields.extend(muster_views::management::lock_fields(&lock));
        let revoke = format!("pachctl auth revoke --user{}", Command::default().argument(user));
        page.instructions = (status.unmanaged > 0).then(|| Instructions {
            title: "Revoke the remaining tokens",
            downloads: Vec::new(),
            steps: vec![(
                "Run this in each cluster that is not managed, or enroll it:".to_owned(),
                revoke,
            )],
        });
    }
    page.facts = facts(fields);

    let groups = groups(&status);
    page.status_cards = groups.iter().map(status_card).collect();
    let groups = groups.iter().filter(|group| group.clusters > 0);
    if lock.unlocked_at.is_none() {
        page.sections.push(checklist(context, user).await?);
    }
    page.sections.extend(groups.map(|group| section(context, group, &found.clusters)));
    Ok(context.show(&page))
}

async fn checklist(context: &RequestContext, user: &str) -> Result<Section, Status> {
    let title = "What remains";
    if !context.may(rpcs::MANAGEMENT_LIST_REMAINING_ACCESS) {
        return Ok(Section::needs_role(title, "accessViewer"));
    }
    let request = ListRemainingAccessRequest { user: user.to_owned() };
    let found = api(context).list_remaining_access(request).await?.into_inner();

    let rows = found
        .items
        .into_iter()
        .map(|item| Row { name: item.description, cells: vec![Cell::Text(item.command)] });
    let note = if found.complete {
        NOT_LISTED.to_owned()
    } else {
        format!("{NOT_LISTED} {LIST_INCOMPLETE}")
    };
    Ok(Section {
        title,
        columns: vec![column("Access"), column("Command")],
        rows: rows.collect(),
        empty: format!("Muster knows of no remaining role or robot token. {note}"),
        summary: note,
        ..Section::default()
    })
}

fn status_card(group: &Group) -> StatusCard {
    let (tone, headline, detail) = match group.clusters {
        0 => (Tone::Idle, "None".to_owned(), ""),
        clusters => (group.badge.tone, count(clusters, "cluster"), group.meaning),
    };
    StatusCard {
        subject: group.badge.text,
        url: String::new(),
        tone,
        headline,
        detail: detail.to_owned(),
        runbook: None,
    }
}

fn section(context: &RequestContext, group: &Group, all: &[ClusterLock]) -> Section {
    let clusters = all.iter().filter(|cluster| cluster.state() == group.state);
    let summary = listed(clusters.clone().count(), group.clusters);
    let section = Section {
        title: group.badge.text,
        columns: vec![column("Cluster"), column("State"), column("Confirmed at"), column("Action")],
        ..Section::default()
    };
    let after = format!("after-{}", i32::from(group.state));
    let clusters = clusters.map(|cluster| (cluster.id.clone(), cluster));
    let section = section.paged(context, &after, clusters, |id, cluster| {
        let time = cluster
            .confirmed_at
            .map_or_else(|| Cell::text(""), |time| Cell::Time(Time::exact(Some(time))));
        vec![
            Cell::State(group.badge, sentence(&cluster.reason)),
            time,
            Cell::Action("Details", cluster_url(id)),
        ]
    });
    Section { summary, ..section }
}
