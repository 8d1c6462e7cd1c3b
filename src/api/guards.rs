//! The effects of a change that lock people out. Every plan has them, so commands, `apply`, the console
//! and the JSON API warn alike.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use muster_actors::context::ServerContext;
use muster_identity::connectors::job::JOB_DOMAIN;
use muster_log::{Account, Connector};
use muster_proto::v1::{CountConnectorUsersResponse, Effect, EffectKind};
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;

use crate::dry_run::DryRun;
use crate::effects::named;

/// For `muster login --device`.
const COMMAND_LINE_CLIENT: &str = "muster-cli";
/// Users that an effect names.
const USERS_MAX: usize = 3;

/// The logins that need an OIDC client.
#[derive(Clone, Debug)]
pub(crate) enum Logins {
    AtMuster,
    AtCluster(String),
}

impl fmt::Display for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Logins::AtMuster => f.write_str("the logins at Muster"),
            Logins::AtCluster(id) => write!(f, "the logins at the cluster {id}"),
        }
    }
}

/// By the IDs of the clients.
pub(crate) fn needed_clients(state: &State) -> BTreeMap<&str, Logins> {
    let mut needed = BTreeMap::new();
    for (id, cluster) in state.fleet().iter().filter(|(id, it)| !it.is_own_registration(id)) {
        let linked = state.management().clusters().get(id).into_iter().flat_map(|it| &it.clients);
        for client in linked.map(String::as_str).chain([cluster.client_id()]) {
            needed.insert(client, Logins::AtCluster(id.to_owned()));
        }
    }
    needed.insert(COMMAND_LINE_CLIENT, Logins::AtMuster);
    if let Some(login) = state.auth().configuration() {
        needed.insert(login.client_id.as_str(), Logins::AtMuster);
    }
    needed
}

pub(crate) fn effects(server: &ServerContext, run: &DryRun<'_>) -> Vec<Effect> {
    let before = run.before;
    let after = &run.after;
    let mut effects = broken_clients(before, after);
    let closed = before.identity().connectors().iter().filter(|it| admits_nobody(server, run, it));
    for id in deleted_connectors(before, after).chain(closed.map(|it| it.id.as_str())) {
        let accounts = run.search.scan(before.accounts().accounts_at(id));
        let leaving = accounts.filter(|account| !before.people().has_other_account(account));
        let principals: Vec<String> = leaving.filter_map(user_of).take(USERS_MAX).collect();
        if !principals.is_empty() {
            effects.push(Effect { principals, ..named(EffectKind::ConnectorLoginsEnd, id) });
        }
    }
    effects.extend(last_administrator(server, before, after));
    for effect in &mut effects {
        effect.needs_consent = true;
    }
    effects
}

/// Whether the new restrictions of a connector deny all of its users, as after a typing error in a domain.
/// Denying only some is their purpose.
fn admits_nobody(server: &ServerContext, run: &DryRun<'_>, stored: &Connector) -> bool {
    let changed = run.after.identity().connectors().get(&stored.id).filter(|new| *new != stored);
    let Some(new) = changed.and_then(|record| server.open_connector(record)) else { return false };
    let Some(old) = server.open_connector(stored) else { return false };

    let [admitted_before, admitted_after] = [&old, &new].map(|connector| {
        run.search.scan(run.before.accounts().accounts_at(&stored.id)).any(|account| {
            current_address(account).is_some_and(|address| {
                connector.groups_after_change(&old, &address.email, &account.groups).is_some()
            })
        })
    });
    admitted_before && !admitted_after
}

/// The accounts with which somebody can sign in as an administrator.
pub(crate) fn administrator_accounts(state: &State) -> impl Iterator<Item = &Account> {
    let holders = human_administrators(state);
    state.identity().sign_ins().accounts.iter().filter(move |account| {
        let Some(address) = current_address(account) else { return false };
        is_among(&address.email, &account.groups, &holders)
            && state.next_login_of(account).is_some()
    })
}

pub(crate) fn is_administrator(state: &State, email: &str, groups: &[String]) -> bool {
    is_among(email, groups, &human_administrators(state))
}

pub(crate) fn is_last_administrator(state: &State, user: &str) -> bool {
    let person = state.people().find_person(user).unwrap_or_default();
    let mut accounts = administrator_accounts(state).peekable();
    accounts.peek().is_some()
        && accounts.all(|account| person.has_account(AccountRef::of_row(account)))
}

/// The deleted connector at which the caller has all its accounts.
pub(crate) fn deleted_own_connector<'a>(run: &'a DryRun<'_>) -> Option<&'a str> {
    deleted_connectors(run.before, &run.after).find(|id| count_users(run, id).caller_leaves)
}

/// The users whom the deletion of a connector affects.
pub(crate) fn count_users(run: &DryRun<'_>, connector: &str) -> CountConnectorUsersResponse {
    let people = run.before.people();
    let own =
        run.caller_subject().and_then(|name| people.find_person(name).ok()).unwrap_or_default();
    let mut count = CountConnectorUsersResponse::default();
    for account in run.search.scan(run.before.accounts().accounts_at(connector)) {
        if people.has_other_account(account) {
            count.remaining += 1;
        } else {
            count.leaving += 1;
            count.caller_leaves |= own.has_account(AccountRef::of_row(account));
        }
    }
    count
}

fn deleted_connectors<'a>(before: &'a State, after: &State) -> impl Iterator<Item = &'a str> {
    let ids = before.identity().connectors().iter().map(|it| it.id.as_str());
    ids.filter(|id| after.identity().connectors().get(id).is_none())
}

fn broken_clients(before: &State, after: &State) -> Vec<Effect> {
    let remaining = after.identity().clients();
    let broken = before.identity().clients().iter().filter(|old| {
        let new = remaining.get(&old.id);
        new.is_none_or(|new| old.redirect_uris.iter().any(|uri| !new.redirect_uris.contains(uri)))
    });
    let broken: Vec<_> = broken.collect();
    if broken.is_empty() {
        return Vec::new();
    }

    let mut needed = needed_clients(before);
    let effects = broken.into_iter().filter_map(|client| {
        let effect = named(EffectKind::ClientLoginsEnd, &client.id);
        match needed.remove(client.id.as_str())? {
            Logins::AtCluster(id) => Some(Effect { clusters: 1, ids: vec![id], ..effect }),
            Logins::AtMuster if client.id == COMMAND_LINE_CLIENT => {
                remaining.get(&client.id).is_none().then_some(effect)
            }
            Logins::AtMuster => {
                let uri = &before.auth().configuration()?.redirect_uri;
                let works =
                    remaining.get(&client.id).is_some_and(|it| it.redirect_uris.contains(uri));
                (!works).then_some(effect)
            }
        }
    });
    effects.collect()
}

/// If an administrator has an account, such a person must remain, because a mistyped group has no members.
fn last_administrator(server: &ServerContext, before: &State, after: &State) -> Option<Effect> {
    let old = human_administrators(before);
    let new = human_administrators(after);
    let old_connectors = before.identity().connectors();
    let new_connectors = after.identity().connectors();
    if old.is_empty() || (old.is_subset(&new) && old_connectors.iter().eq(new_connectors.iter())) {
        return None;
    }

    let has_account = |holders: &BTreeSet<&str>, state: &State| {
        old_connectors.iter().any(|record| {
            let Some(current) = state.identity().connectors().get(&record.id) else { return false };
            let changed = server.open_connector(record).zip(server.open_connector(current));
            let changed = if current == record { None } else { changed };
            before.accounts().accounts_at(&record.id).any(|account| {
                let Some(address) = current_address(account) else { return false };
                let groups = match &changed {
                    Some((old, new)) => {
                        new.groups_after_change(old, &address.email, &account.groups)
                    }
                    None => Some(account.groups.clone()),
                };
                groups.is_some_and(|groups| is_among(&address.email, &groups, holders))
            })
        })
    };
    let remains = if has_account(&old, before) {
        has_account(&new, after)
    } else {
        let loses_all =
            old_connectors.iter().next().is_some() && new_connectors.iter().next().is_none();
        !new.is_empty() && !loses_all
    };
    let principals = old.into_iter().map(str::to_owned).collect();
    (!remains).then(|| Effect { principals, ..named(EffectKind::LastAdministratorEnds, "") })
}

/// The principals with `clusterAdmin`, except for robots and jobs.
fn human_administrators(state: &State) -> BTreeSet<&str> {
    let all = state.auth().bindings().get(&Resource::Cluster).into_iter().flatten();
    let administrators = all.filter(|(_, roles)| roles.iter().any(|it| it.name == "clusterAdmin"));
    let is_human = |name: &&str| {
        name.starts_with(GROUP_PREFIX) || *name == ALL_CLUSTER_USERS || is_person(name)
    };
    administrators.map(|(name, _)| &**name).filter(is_human).collect()
}

fn is_person(principal: &str) -> bool {
    UserName::is_user(principal) && !principal.ends_with(JOB_DOMAIN)
}

fn is_among(email: &str, groups: &[String], holders: &BTreeSet<&str>) -> bool {
    let user = UserName::of_address(email).into_principal();
    let has_role = holders.contains(user.as_str())
        || holders.contains(ALL_CLUSTER_USERS)
        || groups.iter().any(|group| holders.contains(format!("{GROUP_PREFIX}{group}").as_str()));
    has_role && is_person(&user)
}

fn user_of(account: &Account) -> Option<String> {
    current_address(account).map(|address| UserName::of_address(&address.email).into_principal())
}
