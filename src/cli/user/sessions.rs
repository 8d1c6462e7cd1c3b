//! `muster user session …`: the browser sessions at the built-in identity provider.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use muster_proto::v1::{
    BrowserSession, DescribeLockRequest, ListSessionsRequest, Login, RevokeSessionsRequest,
};
use muster_state::auth::user_name::UserName;
use prost_types::Timestamp;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};
use crate::format::relative_time::{ago, in_future, whole_seconds};
use crate::format::table::{Table, yes_or_no};
use crate::output::{self, Exit, Failure};

/// Clients that a row of the table names.
const CLIENTS_SHOWN: usize = 3;

/// List and revoke single sign-on browser sessions.
#[derive(Debug, Subcommand)]
pub(crate) enum Session {
    /// List the browser sessions, and the logins of one user or your own. Without the role `clusterAdmin`, list your own.
    List(List),
    /// Revoke sessions and their refresh tokens, and notify their applications.
    ///
    /// You need no role to revoke your own sessions.
    ///
    /// With `--user`, the agents of managed clusters also revoke the user's tokens there. Exits with 1 if none of the IDs matches, and with 7 if `--user` has neither a session nor a token.
    Revoke(Revoke),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only the sessions of this user.
    #[arg(long, value_name = "EMAIL", value_parser = principal)]
    user: Option<String>,
    #[command(flatten)]
    remote: ListOptions,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sessions").args(["ids", "user"]).required(true)))]
pub(crate) struct Revoke {
    /// IDs of the sessions or logins, as in `muster user session list`.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Revoke all sessions of this user (case-insensitive), and the tokens of `muster auth login`.
    #[arg(long, value_name = "EMAIL", value_parser = principal)]
    user: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

fn principal(user: &str) -> Result<String, String> {
    match UserName::address_in(user).unwrap_or(user) {
        "" => Err("it is empty".to_owned()),
        email => Ok(UserName::of_address(email).into_principal()),
    }
}

impl Session {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Session::List(command) => command.run(invocation).await,
            Session::Revoke(command) => command.run(invocation).await,
        }
    }
}

#[derive(Serialize)]
struct SessionsJson<'a> {
    sessions: Vec<SessionJson<'a>>,
    logins: Vec<LoginJson<'a>>,
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let mut sessions: Vec<BrowserSession> = Vec::new();
        let mut logins = Vec::new();
        let now = loop {
            let request = ListSessionsRequest {
                user: self.user.clone().unwrap_or_default(),
                after_id: sessions.last().map_or_default(|it| it.id.clone()),
            };
            let page = server.call(server.provider().list_sessions(request)).await;
            let page = page.map_err(|status| {
                request_failure(&server, "cannot list the sessions of", &status)
            })?;
            sessions.extend(page.sessions);
            logins.extend(page.logins);
            if !page.more {
                break page.time;
            }
        };

        sessions.sort_by_key(|it| (it.user.clone(), it.created_at.map(|time| time.seconds)));
        let names = sessions.iter().map(|session| session.id.clone()).collect();
        let table = sessions_table(&sessions, now.as_ref());
        let none = if logins.is_empty() { "no sessions" } else { "no browser sessions" };
        let text = table.text_or(none)
            + &logins_table(&logins, now.as_ref())
                .section("\nLogins at terminals and in the console:");
        let json = output::to_json(SessionsJson {
            sessions: sessions.iter().map(session_json).collect(),
            logins: logins.iter().map(login_json).collect(),
        });
        self.remote.print(Listing { names, text, rows: table.rows(), json })
    }
}

fn sessions_table<'a>(
    sessions: &'a [BrowserSession],
    now: Option<&Timestamp>,
) -> Table<&'a BrowserSession> {
    Table::of(sessions)
        .column("ID", |it| &it.id)
        .column("USER", |it| &it.user)
        .column("CONNECTOR", |it| &it.connector)
        .column("ADDRESS", |it| &it.address)
        .column("STARTED", |it| ago(it.created_at.as_ref(), now))
        .column("EXPIRES", |it| in_future(it.expires_at.as_ref(), now).replace("now", "expired"))
        .column("CLIENTS", clients_text)
}

fn logins_table<'a>(logins: &'a [Login], now: Option<&Timestamp>) -> Table<&'a Login> {
    Table::of(logins)
        .column("ID", |it| &it.id)
        .column("USER", |it| &it.user)
        .column("STARTED", |it| ago(it.created_at.as_ref(), now))
        .column("EXPIRES", |it| in_future(it.expires_at.as_ref(), now))
        .column("THIS TERMINAL", |it| yes_or_no(it.current))
}

#[derive(Serialize)]
struct LoginJson<'a> {
    id: &'a str,
    user: &'a str,
    created_at: String,
    expires_at: String,
    current: bool,
}

fn login_json(login: &Login) -> LoginJson<'_> {
    LoginJson {
        id: &login.id,
        user: &login.user,
        created_at: whole_seconds(login.created_at.as_ref()),
        expires_at: whole_seconds(login.expires_at.as_ref()),
        current: login.current,
    }
}

fn clients_text(session: &BrowserSession) -> String {
    let mut clients: Vec<String> = session.clients.iter().take(CLIENTS_SHOWN).cloned().collect();
    let hidden = session.clients.len() - clients.len();
    if hidden > 0 {
        clients.push(format!("{hidden} more"));
    }
    clients.join(", ")
}

#[derive(Serialize)]
struct SessionJson<'a> {
    id: &'a str,
    user: &'a str,
    connector: &'a str,
    created_at: String,
    expires_at: String,
    address: &'a str,
    user_agent: &'a str,
    clients: &'a [String],
}

fn session_json(session: &BrowserSession) -> SessionJson<'_> {
    SessionJson {
        id: &session.id,
        user: &session.user,
        connector: &session.connector,
        created_at: whole_seconds(session.created_at.as_ref()),
        expires_at: whole_seconds(session.expires_at.as_ref()),
        address: &session.address,
        user_agent: &session.user_agent,
        clients: &session.clients,
    }
}

#[derive(Serialize)]
struct EndedJson {
    ended: u64,
}

/// Agents confirm within a second, unless they are away.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Says what has happened to the user's tokens in the clusters, as far as the caller may know.
async fn report_clusters(server: &Server, user: &str, id_tokens_stay: bool) -> Result<(), Failure> {
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    let status = loop {
        let request = DescribeLockRequest { user: user.to_owned() };
        let found = server.call(server.management().describe_lock(request)).await;
        let status = found.ok().and_then(|it| it.status).unwrap_or_default();
        if status.pending == 0 || Instant::now() >= deadline {
            break status;
        }
        sleep(Duration::from_millis(200)).await;
    };
    if status.confirmed > 0 {
        output::write_stderr_line(&format!(
            "{} cluster(s) have revoked the user's tokens",
            status.confirmed
        ));
    }
    if status.unmanaged > 0 {
        output::write_stderr_line(&format!(
            "the user's tokens stay valid in {} cluster(s) without an agent",
            status.unmanaged
        ));
    }

    let mut causes = Vec::new();
    let late = status.pending + status.unreachable;
    if late > 0 {
        causes.push(format!(
            "{late} cluster(s) have not confirmed it, and catch up when their agents return"
        ));
    }
    if id_tokens_stay {
        causes.push(
            "an earlier ID token can still sign in to a cluster: an administrator ends it with this command, \
             or before an upgrade is finalized with muster user lock and unlock".to_owned(),
        );
    }
    if causes.is_empty() {
        return Ok(());
    }
    let failure = Failure::new("the user is not signed out everywhere").exit(Exit::Degraded);
    Err(causes.into_iter().fold(failure, Failure::cause))
}

impl Revoke {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let is_for_user = self.user.is_some();
        let named = self.ids.len();
        let user = self.user.unwrap_or_default();
        let request = RevokeSessionsRequest { ids: self.ids, user: user.clone() };
        let response = server.call(server.provider().revoke_sessions(request)).await;
        let response = response
            .map_err(|status| request_failure(&server, "cannot end sessions at", &status))?;

        if response.number == 0 && !is_for_user {
            return Err(
                Failure::new("no session matches").hint("muster user session list shows the IDs")
            );
        }
        if !is_for_user {
            output::write_stderr_line("other sessions and logins stay valid: --user revokes all");
        }
        if response.tokens > 0 {
            output::write_stderr_line(&format!(
                "also revoked {} token(s) issued by Muster",
                response.tokens
            ));
        }

        output::data(&match (self.remote.output, response.number) {
            (Format::Json, number) => output::json_text(EndedJson { ended: number }),
            (Format::Table, 1) => "ended 1 session\n".to_owned(),
            (Format::Table, number) => format!("ended {number} sessions\n"),
        })?;
        if usize::try_from(response.number).is_ok_and(|ended| ended < named) {
            return Err(Failure::new("not every ID has matched a session of its own")
                .hint("muster user session list shows the IDs")
                .exit(Exit::Degraded));
        }
        if response.signs_out_of_clusters {
            return report_clusters(&server, &user, response.id_tokens_stay).await;
        }
        if response.number + response.tokens + response.refresh_tokens == 0 {
            return Err(Failure::new("no session matches")
                .hint("check the spelling with muster user list")
                .exit(Exit::Degraded));
        }
        Ok(())
    }
}
