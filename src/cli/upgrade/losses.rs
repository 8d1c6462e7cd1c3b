//! What the settings of a rollout would delete from the group's data.

use std::collections::BTreeMap;
use std::fmt;

use muster_config::PachydermEnvironment;
use muster_replica::health::Declared;
use muster_state::audit::Retention;
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal;
use muster_state::{LogTime, State};

/// The settings of the upgraded replicas, as far as the command knows them.
#[derive(Default)]
pub(crate) struct NewSettings {
    pub(crate) environment: PachydermEnvironment,
    /// They take the connectors from a file that the command cannot read.
    pub(crate) has_unknown_connectors: bool,
    pub(crate) audit: Option<Retention>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Roles {
        principal: String,
        roles: Vec<&'static str>,
    },
    Connector {
        id: String,
        accounts: usize,
        is_certain: bool,
    },
    /// Redirect URIs and trusted peers.
    PartsOfClient {
        id: String,
        parts: Vec<String>,
    },
    AuditRecords(usize),
}

/// `owners` are the variables that own their things already. An entry that somebody removes from one of
/// them is no loss, because no command can have made it, unless it is a connector with accounts.
pub(super) fn find(state: &State, settings: &NewSettings, owners: &[String]) -> Vec<Loss> {
    let is_owned = |thing: Declared| owners.contains(&thing.key());
    let mut losses = Vec::new();
    if !is_owned(Declared::Roles) {
        losses.extend(roles(state, settings));
    }
    losses.extend(connectors(state, settings, is_owned(Declared::Connectors)));
    // Variables declare clients only together with the login.
    if !is_owned(Declared::Login) {
        losses.extend(clients(state, settings));
    }
    losses.extend(audit_records(state, settings));
    losses
}

fn roles(state: &State, settings: &NewSettings) -> Vec<Loss> {
    let Some(wanted) = &settings.environment.cluster_roles else { return Vec::new() };
    let bound = state.auth().bindings().get(&Resource::Cluster).into_iter().flatten();

    let mut losses = Vec::new();
    for (principal, roles) in bound.filter(|(name, _)| principal::fixed_prefix(name).is_none()) {
        let kept = wanted.iter().rfind(|(name, _)| **name == **principal).map(|(_, kept)| kept);
        let is_kept = |role: &str| kept.is_some_and(|kept| kept.iter().any(|it| it == role));
        // The activation of auth gives this role, which permits nothing at Muster.
        let is_default =
            |role: &str| **principal == *principal::ALL_CLUSTER_USERS && role == "projectCreator";
        let names = roles.iter().map(|role| role.name);
        let roles: Vec<_> = names.filter(|role| !is_kept(role) && !is_default(role)).collect();
        if !roles.is_empty() {
            losses.push(Loss::Roles { principal: principal.to_string(), roles });
        }
    }
    losses
}

fn connectors(state: &State, settings: &NewSettings, is_owned: bool) -> Vec<Loss> {
    let wanted = settings.environment.identity.connectors.as_ref();
    if wanted.is_none() && (is_owned || !settings.has_unknown_connectors) {
        return Vec::new();
    }
    let kept =
        || wanted.into_iter().flatten().map(|it| it.as_ref().map_or_else(|it| &it.id, |it| &it.id));

    let mut losses = Vec::new();
    for stored in state.identity().connectors().iter() {
        let accounts = state.accounts().accounts_at(&stored.id).count();
        if kept().all(|id| *id != stored.id) && (accounts > 0 || !is_owned) {
            let id = stored.id.clone();
            let is_certain = wanted.is_some();
            losses.push(Loss::Connector { id, accounts, is_certain });
        }
    }
    losses
}

fn clients(state: &State, settings: &NewSettings) -> Vec<Loss> {
    let mut losses = Vec::new();
    // Of two clients with one ID, the later one is stored.
    let declared = settings.environment.identity.clients.iter().map(|(it, _)| (&it.id, it));
    for wanted in declared.collect::<BTreeMap<_, _>>().into_values() {
        let Some(stored) = state.identity().clients().get(&wanted.id) else { continue };
        let uris = stored.redirect_uris.iter().filter(|it| !wanted.redirect_uris.contains(it));
        let peers = stored.trusted_peers.iter().filter(|it| !wanted.trusted_peers.contains(it));
        let parts: Vec<String> = uris.chain(peers).cloned().collect();
        if !parts.is_empty() {
            losses.push(Loss::PartsOfClient { id: wanted.id.clone(), parts });
        }
    }
    losses
}

fn audit_records(state: &State, settings: &NewSettings) -> Option<Loss> {
    let stored = state.audit().retention();
    let wanted = settings.audit?;
    let mut count = 0;
    if wanted.seconds < stored.seconds {
        let now: LogTime = state.time();
        count = state.audit().iter().filter(|record| wanted.has_expired(record, now)).count();
    }
    if wanted.records < stored.records {
        let kept = usize::try_from(wanted.records).unwrap_or(usize::MAX);
        count = count.max(state.audit().len().saturating_sub(kept));
    }
    (count > 0).then_some(Loss::AuditRecords(count))
}

impl Loss {
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Loss::Roles { .. } => {
                "Add the roles to AUTH_CLUSTER_RBAC (in Helm, auth.roleBindings), or remove that \
                 setting, which keeps all stored roles."
            }
            Loss::Connector { .. } => {
                "Add the connectors to IDP_CONNECTORS (in Helm, identity.connectors), or remove that \
                 setting, which keeps all stored connectors."
            }
            Loss::PartsOfClient { .. } => {
                "Add them to the declared client (in Helm, identity.clients or auth.trustedPeers)."
            }
            Loss::AuditRecords(_) => {
                "Keep audit-age and audit-records, or first save the records with muster audit export."
            }
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Roles { principal, roles } => {
                write!(f, "{principal} would lose {}.", roles.join(", "))
            }
            Loss::Connector { id, accounts, is_certain } => {
                write!(f, "Connector {id} and its {accounts} account(s) would be deleted")?;
                f.write_str(if *is_certain {
                    "."
                } else {
                    ", unless the new list has it, which this check cannot read."
                })
            }
            Loss::PartsOfClient { id, parts } => {
                write!(f, "Client {id} would lose {}.", parts.join(", "))
            }
            Loss::AuditRecords(count) => write!(f, "{count} audit record(s) would be deleted."),
        }
    }
}
