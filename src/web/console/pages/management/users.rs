//! The people who have logged in, and what each of them can reach.

use std::collections::BTreeSet;

use muster_proto::v1::{DescribeUserRequest, DescribeUserResponse, ListUsersRequest, UserAccount};
use muster_state::auth::user_name::UserName;
use muster_state::rpcs;
use muster_views::management::is_unmatched;
use muster_views::users::{AccountState, account_name, fields, totp_state};
use tonic::Status;

use super::Style;
use super::lock_actions::LOCK_PATH;
use super::locks::{UNMATCHED_TEXT, lock_url};
use super::policies::EDIT_PATH;
use super::{Button, Page, api, directories, facts, review, user_access};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::pages::section::{Cell, Filter, Row, Section, column, optional};
use crate::console::pages::{access, sessions};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Tone, or_dash};

const FILTERS: &[Filter] =
    &[Filter { name: "text", label: "User", example: "Part of an address or name" }];

pub(super) fn user_url(user: &str) -> String {
    url("/console/users/user", &[("user", user)])
}

fn state(account: &UserAccount) -> Cell {
    let badge = match AccountState::of(account) {
        AccountState::Locked => Badge::new(Tone::Warn, "Locked"),
        AccountState::ConnectorDeleted => Badge::new(Tone::Idle, "Connector deleted"),
        AccountState::RemovalPending => Badge::new(Tone::Warn, "Removal pending"),
        AccountState::Active => Badge::new(Tone::Good, "Active"),
    };
    let totp = totp_state(account).map(|state| format!("One-time codes: {state}"));
    Cell::State(badge, totp.unwrap_or_default())
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let text = context.get("text").trim();
    let page_token = context.get("from");
    let request = ListUsersRequest {
        text: text.to_owned(),
        page_token: page_token.to_owned(),
        ..ListUsersRequest::default()
    };
    let mut found = api(context).list_users(request).await?.into_inner();
    found.accounts.sort_by_cached_key(|account| account.address.to_lowercase());

    let row = |account: &UserAccount| {
        // The address may belong to somebody else by now, so the link names the account.
        let user = UserName::of_address(&account_name(account)).into_principal();
        Row {
            name: or_dash(&account.address),
            cells: vec![
                state(account),
                Cell::text(&account.groups.join(", ")),
                Cell::Text(account.connector.clone()),
                Cell::Time(context.relative(account.last_login_at)),
                Cell::Action("Details", user_url(&user)),
            ],
        }
    };
    let page_from = |token: &str| url("/console/users", &[("text", text), ("from", token)]);
    let mut page =
        Page { filters: FILTERS, ..Page::new(context.frame("People", muster("user list"))) };
    let look_up = url(user_access::PATH, &[("principal", text)]);
    page.buttons.push(Button { text: "Look up any address", url: look_up, style: Style::Plain });
    page.offer(rpcs::MANAGEMENT_LOCK_USER, Style::Plain, "Lock a user", "/console/locks/new");
    page.sections.extend(directories::overview(context).await);
    page.sections.push(Section {
        title: "Accounts",
        columns: vec![
            column("Address"),
            column("State"),
            optional("Groups"),
            optional("Connector"),
            optional("Last login"),
            column("Action"),
        ],
        rows: found.accounts.iter().map(row).collect(),
        empty: "No account was found. A user appears here after the first login.".to_owned(),
        first_url: (!page_token.is_empty()).then(|| page_from("")),
        next_url: (!found.next_page_token.is_empty()).then(|| page_from(&found.next_page_token)),
        ..Section::default()
    });
    Ok(context.show(&page))
}

pub(in crate::console) async fn describe(context: &RequestContext) -> Outcome {
    Ok(context.show(&person_page(context, context.get("user").trim()).await?))
}

/// Everything about one person: groups, roles, sessions and lock, with the actions for these.
pub(super) async fn person_page<'a>(
    context: &'a RequestContext,
    name: &str,
) -> Result<Page<'a>, Status> {
    let user = api(context)
        .describe_user(DescribeUserRequest { user: name.to_owned() })
        .await?
        .into_inner();
    let principal = user.access.first().map_or(name, |access| &access.principal);
    let command = muster("user describe").argument(principal);
    let mut page = Page::new(context.frame(UserName::without_prefix(principal), command));

    offer_actions(&mut page, &user, principal);
    let groups: BTreeSet<&str> =
        user.access.iter().flat_map(|it| &it.groups).map(String::as_str).collect();
    page.facts = facts([("groups", Vec::from_iter(groups).join(", "))]);
    page.facts.extend(facts(fields(&user, &|time| context.relative(Some(time)).text().to_owned())));

    if let Some((newest, earlier)) = user.access.split_first() {
        // Tokens of an earlier address keep the roles that only that address has.
        let mut access = newest.clone();
        for grant in earlier.iter().flat_map(|other| &other.grants) {
            if !access.grants.contains(grant) {
                access.grants.push(grant.clone());
            }
        }
        user_access::add_roles(&mut page, &access);
        let principals = user.access.iter().map(|it| it.principal.clone()).collect();
        page.sections.push(review::section(context, principals, None).await?);
    }
    page.sections.extend(sessions::sections(context, principal.to_owned()).await?);
    page.sections.push(accounts(context, &user.accounts));
    Ok(page)
}

fn offer_actions(page: &mut Page<'_>, user: &DescribeUserResponse, principal: &str) {
    if user.accounts.iter().any(|account| account.totp_enrolled_at.is_some()) {
        let reset = url("/console/identity/reset-totp", &[("user", principal)]);
        page.offer(rpcs::PROVIDER_RESET_TOTP, Style::Plain, "Reset one-time codes", &reset);
    }
    if let Some(lock) = &user.lock {
        let text = if is_unmatched(lock) {
            UNMATCHED_TEXT
        } else {
            "The user is locked. The roles apply again after an unlock."
        };
        page.banner(Tone::Warn, text.to_owned());
        page.buttons.push(Button {
            text: "See the lock",
            url: lock_url(&lock.user),
            style: Style::Plain,
        });
        page.offer(
            rpcs::MANAGEMENT_UNLOCK_USER,
            Style::Plain,
            "Unlock",
            &url("/console/locks/unlock", &[("user", &lock.user)]),
        );
        return;
    }
    // An account whose address now belongs to another person has no access to change.
    if user.access.is_empty() {
        return;
    }

    page.offer(
        rpcs::MANAGEMENT_SET_POLICY,
        Style::Primary,
        "Grant a role",
        &url(EDIT_PATH, &[("principal", principal)]),
    );
    if page.frame.context.may(access::EXTRACT_TOKENS) {
        let roles = url(access::ROLES_PATH, &[("principal", principal)]);
        page.buttons.push(Button { text: "Set roles at Muster", url: roles, style: Style::Plain });
        let sign_out = url(
            "/console/identity/end-sessions",
            &[("user", principal), ("next", page.frame.context.url())],
        );
        page.buttons.push(Button { text: "End sessions", url: sign_out, style: Style::Plain });
    }
    page.offer(
        rpcs::MANAGEMENT_LOCK_USER,
        Style::Danger,
        "Lock the user",
        &url(LOCK_PATH, &[("user", principal)]),
    );
}

fn accounts(context: &RequestContext, accounts: &[UserAccount]) -> Section {
    let row = |account: &UserAccount| Row {
        name: account_name(account),
        cells: vec![
            state(account),
            Cell::Text(or_dash(&account.address)),
            Cell::Time(context.relative(account.last_login_at)),
            Cell::Text(or_dash(&account.groups.join(", "))),
        ],
    };
    Section {
        title: "Accounts",
        columns: vec![
            column("Account"),
            column("State"),
            optional("Address"),
            optional("Last login"),
            optional("Groups"),
        ],
        rows: accounts.iter().map(row).collect(),
        empty: "This user has not logged in at the built-in provider.".to_owned(),
        ..Section::default()
    }
}
