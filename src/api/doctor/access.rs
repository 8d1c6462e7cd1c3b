//! Checks of who can use Muster and its clusters.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_actors::directory::gaps::{problem_of, wording};
use muster_config::Config;
use muster_identity::lockouts::{self, Lockout};
use muster_identity::secrets::decrypt_client_secret;
use muster_log::OidcConfig;
use muster_proto::v1::DoctorFinding;
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_views::shell::quote;
use muster_views::user_address::{needs_repair, repair_command};
use url::Url;

use super::{Facts, advice, clusters, critical, warning};
use crate::services::license::reachable_address;

const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);
const PACHCTL_REDIRECT: &str = "http://localhost:30657/authorization-code/callback";
const PACHCTL_LOGIN_PORT: u16 = 30657;

pub(super) fn license(Facts { state, group, .. }: &Facts) -> Vec<DoctorFinding> {
    let seconds_left = group.health.as_ref().and_then(|health| health.license_seconds_left);
    if seconds_left.is_some_and(|seconds| seconds <= 0) {
        return vec![critical(
            "The license has expired.",
            "Enter a new activation code.",
            "muster license activate --no-register",
        )];
    }

    if state.licensing().record().is_some() || state.enterprise().registration().is_some() {
        return Vec::new();
    }
    vec![warning(
        "There is no license, so no cluster can register.",
        "Enter your activation code.",
        "muster license activate",
    )]
}

pub(super) fn auth(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    if state.auth().is_on() {
        return Vec::new();
    }

    let mut command = "muster auth activate --enterprise --only-activate".to_owned();
    if state.enterprise().registration().is_none() {
        command.insert_str(0, "muster license activate && ");
    }
    vec![critical(
        "Auth is off, so everybody is an administrator.",
        "Activate auth, and keep the root token safe.",
        &command,
    )]
}

pub(super) fn tls(Facts { config, group, .. }: &Facts) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let has_only_shared_port = config.shared_tls.is_some() && config.grpc_listen.ip().is_loopback();
    if config.api_tls.is_none() && !has_only_shared_port {
        findings.push(warning(
            "The API has no TLS, so tokens travel in plaintext.",
            "Restart the replicas one at a time with --tls-cert and --tls-key (in Helm, tls.enabled). \
             Clients and clusters cannot connect until they have a grpcs:// address.",
            "",
        ));
    }
    if config.peer_tls.is_none() && group.replicas.len() > 1 {
        findings.push(warning(
            "The replicas talk to each other without TLS.",
            "Restart all replicas at once with --peer-ca, --peer-cert and --peer-key, as muster \
             tls init prints them. Plan a short outage, because replicas with and without TLS cannot \
             form a quorum.",
            "",
        ));
    }
    findings
}

pub(super) fn login(Facts { state, config, .. }: &Facts) -> Vec<DoctorFinding> {
    if config.allow_mock_connectors {
        return vec![critical(
            "Mock connectors are allowed, through which anybody can log in.",
            "Restart the replicas one at a time without --allow-mock-connectors.",
            "",
        )];
    }
    let Some(login) = state.auth().configuration() else {
        return vec![warning(
            "Muster has no login for users.",
            "Set up user login with this command, where URL is the address of Muster's shared \
             port.",
            "muster auth activate --enterprise --issuer URL/dex --redirect URL/authorization-code/callback",
        )];
    };

    let uses_own_provider = state.identity().config().is_some_and(|own| own.issuer == login.issuer);
    if uses_own_provider && let Some(finding) = outdated_redirect(login, config) {
        return vec![finding];
    }
    let mut findings = Vec::from_iter(default_redirect(login, config));
    if uses_own_provider && state.identity().connectors().for_people().next().is_none() {
        findings.insert(0, missing_connector(config));
    }
    findings
}

fn missing_connector(config: &Config) -> DoctorFinding {
    let text = "There is no connector, so nobody can log in.";
    if config.environment.identity.connectors.is_some() {
        return warning(
            text,
            "Add a connector to IDP_CONNECTORS (in Helm, identity.connectors).",
            "",
        );
    }
    warning(text, "Add your identity provider.", "muster connector create --config FILE")
}

/// `pachctl auth activate` stores the redirect URI of a cluster, at which Muster does not listen.
fn default_redirect(login: &OidcConfig, config: &Config) -> Option<DoctorFinding> {
    let port = config.login_listen.address.port();
    if login.redirect_uri != PACHCTL_REDIRECT || port == PACHCTL_LOGIN_PORT {
        return None;
    }

    let mut uri = Url::parse(&login.issuer).ok()?;
    uri.set_port(Some(port)).ok()?;
    uri.set_path("/authorization-code/callback");
    Some(warning(
        "Logins to Muster end at localhost:30657, which is pachctl's default for a cluster.",
        "Set the address at which browsers reach Muster's login port.",
        &format!("muster auth activate --enterprise --redirect {}", quote(uri.as_str())),
    ))
}

pub(super) fn user_addresses(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let issuer = state.auth().configuration().map_or("", |login| &login.issuer);
    let unreachable = state.fleet().iter().filter(|(id, cluster)| {
        !cluster.enterprise_server
            && needs_repair(&reachable_address(state, id, cluster), cluster.address(), issuer)
    });
    let ids: Vec<String> = unreachable.map(|(id, _)| id.to_owned()).collect();
    let Some(first) = ids.first() else { return Vec::new() };
    vec![advice(
        &format!(
            "Users get no command to connect to {}. The user address is invalid or local, such as localhost:30650.",
            clusters(&ids)
        ),
        "Give the agent --url, or set the address at which users reach the cluster.",
        &repair_command(first),
    )]
}

/// A new issuer moves the logins of clusters, but not the redirect of Muster's own login.
fn outdated_redirect(login: &OidcConfig, config: &Config) -> Option<DoctorFinding> {
    // Without the shared port, logins may end at another host on purpose.
    config.shared_listen?;
    let origin = |url: &str| url.split('/').take(3).collect::<Vec<_>>().join("/");
    let wanted = origin(&login.issuer);
    if origin(&login.redirect_uri) == wanted {
        return None;
    }
    Some(advice(
        &format!(
            "Logins to Muster end at {}, but its issuer is at {wanted}.",
            origin(&login.redirect_uri)
        ),
        "If the host name has changed, update the login configuration before the previous name \
         stops working.",
        &format!(
            "muster auth activate --enterprise --issuer {} --redirect {}",
            quote(&login.issuer),
            quote(&format!("{wanted}/authorization-code/callback"))
        ),
    ))
}

/// The other gaps open incidents, which the check `problems` lists.
pub(super) fn directories(Facts { server, state, .. }: &Facts) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for followed in server.followed_connectors(state) {
        let id = &followed.record.id;
        let command = format!("muster directory describe {}", quote(id));
        for gap in followed.gaps(server, state).iter().filter(|it| problem_of(it.kind).is_none()) {
            let words = wording(gap);
            findings.push(advice(
                &format!("Directory {id}: {}", words.text),
                words.remedy,
                &command,
            ));
        }
    }
    findings
}

pub(super) fn address_locks(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let finding = |user: &str| {
        advice(
            &format!(
                "A directory has locked {user} only because an inactive entry has that address."
            ),
            "If the person has left, confirm the lock with muster user lock. Otherwise unlock the \
             user.",
            &format!("muster user unlock {}", quote(user)),
        )
    };
    state.directory_view().locks_by_address_only().into_iter().map(finding).collect()
}

pub(super) fn reused_addresses(Facts { state, now, .. }: &Facts) -> Vec<DoctorFinding> {
    let finding = |address: &str| {
        let release = format!("muster user release {}", quote(address));
        warning(
            &format!(
                "Somebody cannot sign in as {address}, because the address has the roles or the lock of its previous owner."
            ),
            &format!(
                "For a newcomer, take the roles away. For somebody who has returned, keep them with {release} --force."
            ),
            &release,
        )
    };
    state.people().addresses_with_denied_heirs(*now).into_iter().map(finding).collect()
}

pub(super) fn restrictions(facts: &Facts) -> Vec<DoctorFinding> {
    let Facts { server, state, .. } = facts;
    let records = state.identity().connectors().iter();
    let connectors = records.filter_map(|it| Some((it.id.clone(), server.open_connector(it)?)));
    let secrets = state.identity().clients().iter().filter_map(|client| {
        Some((client.id.clone(), decrypt_client_secret(client, server.data_key()?).ok()?))
    });

    let mut found = lockouts::stored(state, &connectors.collect(), secrets);
    found.extend_from_slice(&facts.shared_addresses);
    let finding = |lockout: &Lockout| {
        let (text, remedy) = (lockout.text(), lockout.remedy());
        match lockout {
            Lockout::Connector { id, .. } => {
                critical(&text, remedy, &format!("muster connector describe {}", quote(id)))
            }
            Lockout::ClientSecret { id } => {
                critical(&text, remedy, &format!("muster idp rotate-client-secret {}", quote(id)))
            }
            Lockout::RenamedGroup { .. } => advice(&text, remedy, ""),
            Lockout::UnverifiedAccount { address, .. } | Lockout::SharedAddress { address, .. } => {
                warning(&text, remedy, &format!("muster user describe {}", quote(address)))
            }
        }
    };
    found.iter().map(finding).collect()
}

/// A directory that does not answer is the finding of another check.
pub(super) async fn shared_addresses(server: &ServerContext, state: &State) -> Vec<Lockout> {
    let connectors = server.connector_set(state);
    let asking =
        tokio::time::timeout(DIRECTORY_TIMEOUT, lockouts::in_directories(state, &connectors));
    asking.await.map_or_default(|(found, _)| found)
}

pub(super) fn totp(Facts { server, state, .. }: &Facts) -> Vec<DoctorFinding> {
    let records = state.identity().connectors().for_people();
    let connectors: Vec<_> =
        records.filter_map(|record| Some((&record.id, server.open_connector(record)?))).collect();

    let mut findings = Vec::new();
    for (id, weak) in connectors.iter().filter(|(_, it)| !it.requires_second_factor()) {
        let mut strict = connectors.iter().filter(|(_, it)| it.requires_totp());
        let bypassed = strict.find(|(strict_id, strict)| {
            let mut addresses =
                state.accounts().accounts_at(strict_id).flat_map(|it| &it.addresses);
            weak.shares_domain_with(strict) || addresses.any(|it| weak.allows_email(&it.email))
        });
        if let Some((strict_id, _)) = bypassed {
            findings.push(warning(
                &format!("Connector {id} admits the users of {strict_id} without a one-time code."),
                "Require a second factor there too, or keep the users apart with allowedEmailDomains.",
                &format!("muster connector describe {}", quote(id)),
            ));
        } else if let Some((strict_id, _)) =
            connectors.iter().find(|(_, it)| it.requires_totp() && weak.shares_groups_with(it))
        {
            findings.push(warning(
                &format!(
                    "Connector {id} can give the groups of {strict_id} without a one-time code."
                ),
                "Require a second factor there too, or keep the groups apart with groupPrefix.",
                &format!("muster connector describe {}", quote(id)),
            ));
        } else if weak.password_prompt().is_some() && has_enrolled_users(state, id) {
            findings.push(warning(
                &format!(
                    "Users of connector {id} have enrolled for one-time codes, but their password \
                     alone signs them in."
                ),
                "Set requireTOTP: true again, or delete the enrollments with muster user \
                 reset-totp.",
                &format!("muster connector describe {}", quote(id)),
            ));
        }
    }
    findings
}

fn has_enrolled_users(state: &State, connector: &str) -> bool {
    let accounts = state.accounts();
    accounts
        .accounts_at(connector)
        .any(|account| accounts.enrollment_of(AccountRef::of_row(account), "", &[]).is_some())
}

/// A group counts unless Muster knows members of it, and all of them are locked.
fn is_locked_out(state: &State, principal: &str) -> bool {
    let locks = state.management().locks();
    let Some(group) = principal.strip_prefix(GROUP_PREFIX) else {
        return locks.is_locked(principal);
    };

    let accounts = state
        .identity()
        .sign_ins()
        .accounts
        .iter()
        .filter(|it| it.groups.iter().any(|it| it == group));
    let mut are_locked: Vec<bool> =
        accounts.map(|it| locks.is_account_locked(AccountRef::of_row(it))).collect();
    are_locked.extend(state.auth().groups().members(principal).map(|it| locks.is_locked(it)));
    !are_locked.is_empty() && !are_locked.contains(&false)
}

pub(super) fn administrators(Facts { state, config, .. }: &Facts) -> Vec<DoctorFinding> {
    let bindings = state.auth().bindings().get(&Resource::Cluster).into_iter().flatten();
    let administrators: Vec<_> = bindings
        .filter(|(name, roles)| {
            let is_person = name.starts_with(GROUP_PREFIX) || UserName::is_user(name);
            is_person && roles.iter().any(|role| role.name == "clusterAdmin")
        })
        .collect();
    if administrators.iter().any(|(name, _)| !is_locked_out(state, name)) {
        return Vec::new();
    }

    let text = if administrators.is_empty() {
        "No user or group is an administrator, so people share the root token."
    } else {
        "All known administrators are locked, so only the root token remains."
    };
    if config.environment.cluster_roles.is_some() {
        return vec![warning(
            text,
            "Give a group clusterAdmin in AUTH_CLUSTER_RBAC (in Helm, auth.roleBindings).",
            "",
        )];
    }
    vec![warning(
        text,
        "Give the role clusterAdmin to a group.",
        "muster auth set enterprise clusterAdmin group:NAME",
    )]
}

pub(super) fn agents(Facts { state, .. }: &Facts) -> Vec<DoctorFinding> {
    let rows = state.management().clusters().iter().filter(|row| row.report.is_none());
    let ids: Vec<String> = rows.map(|row| row.id.clone()).collect();
    let Some(first) = ids.first() else { return Vec::new() };
    vec![warning(
        &format!("No agent applies locks and policies in {}.", clusters(&ids)),
        "Install the agent, or read its log if it is installed. This command prints the \
         installation steps.",
        &format!("muster cluster enrollment-token create --reusable --cluster={}", quote(first)),
    )]
}

pub(super) fn enrollments(Facts { state, now, .. }: &Facts) -> Vec<DoctorFinding> {
    let ids: Vec<String> =
        state.management().clusters_without_token(*now).map(str::to_owned).collect();
    let Some(first) = ids.first() else { return Vec::new() };
    vec![advice(
        &format!(
            "The agent has no valid reusable enrollment token in {}. It cannot recover if it loses its volume.",
            clusters(&ids)
        ),
        "Give the agent a new token. Locking a user revokes their enrollment tokens, so create it \
         with a robot account or as root.",
        &format!("muster cluster enrollment-token create --reusable --cluster={}", quote(first)),
    )]
}
