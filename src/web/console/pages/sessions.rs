//! The browser sessions and the logins of users: their lists, and their end.

use muster_proto::v1::provider_client::ProviderClient;
use muster_proto::v1::{BrowserSession, ListSessionsRequest, Login, RevokeSessionsRequest};
use muster_state::auth::user_name::UserName;
use muster_state::rpcs::{self, Rpc};
use tonic::Status;

use super::Tab;
use super::identity::{self, address_of, user};
use super::section::{Cell, Row, Section, Sections, column, optional, page_size};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::request_context::{RequestContext, own_page, url};
use crate::console::text::{Badge, Tone, count, count_of};

const LOGINS: &str = "Logins at terminals and in the console";
const END_ONE_PATH: &str = "/console/sessions/end";
const END_ALL_PATH: &str = "/console/identity/end-sessions";

pub(in crate::console) async fn own(context: &RequestContext) -> Outcome {
    let frame = context.frame("Your sessions", muster("user session list")).without_updates();
    let Some(principal) = &context.principal else {
        return Ok(context.show(&Sections::while_auth_is_off(frame)));
    };
    let title = "Your browser sessions";
    let sections = if UserName::is_user(principal) {
        let [browsers, logins] = sections(context, principal.clone()).await?;
        vec![Section { title, ..browsers }, logins]
    } else {
        let empty =
            format!("You are signed in with a token of {principal}, which has no sessions.");
        vec![Section { title, empty, ..Section::default() }]
    };
    Ok(context.show(&Sections { frame, action: None, filters: &[], sections }))
}

/// The browser sessions and the logins of a principal. Without one, all browser sessions that the visitor may
/// see, and the visitor's logins.
pub(super) async fn sections(
    context: &RequestContext,
    mut user: String,
) -> Result<[Section; 2], Status> {
    let sees_all =
        context.may(Rpc { access: rpcs::OTHERS_SESSIONS, ..rpcs::PROVIDER_LIST_SESSIONS });
    if !sees_all {
        if !user.is_empty() && context.principal.as_ref() != Some(&user) {
            return Ok(
                ["Browser sessions", LOGINS].map(|it| Section::needs_role(it, "clusterAdmin"))
            );
        }
        user.clear();
    }

    let after = context.get("after-session");
    let request = ListSessionsRequest { user, after_id: after.to_owned() };
    let mut listed =
        ProviderClient::new(context.channel()).list_sessions(request).await?.into_inner();
    let has_more = listed.more || listed.sessions.len() > page_size();
    listed.sessions.truncate(page_size());

    let page_url = |id: &str| context.url_with(context.request.path(), &[("after-session", id)]);
    let browsers = Section {
        title: if sees_all { "Browser sessions" } else { "Your browser sessions" },
        columns: vec![
            column("User"),
            optional("Connector"),
            column("Address"),
            column("Browser"),
            column("Started"),
            optional("Ends"),
            column("Action"),
        ],
        rows: listed.sessions.iter().map(|session| row(context, session)).collect(),
        empty: "No session was found. One starts when a user signs in through a connector."
            .to_owned(),
        first_step: "",
        summary: count_of(&listed.sessions, "session"),
        first_url: (!after.is_empty()).then(|| page_url("")),
        next_url: if has_more { listed.sessions.last().map(|it| page_url(&it.id)) } else { None },
    };
    let logins = Section {
        title: LOGINS,
        columns: vec![
            column("User"),
            column("Token"),
            column("Started"),
            optional("Ends"),
            column("Action"),
        ],
        rows: listed.logins.iter().map(|login| login_row(context, login)).collect(),
        empty: "No login was found. One starts with muster login, and with a sign-in here."
            .to_owned(),
        ..Section::default()
    };
    Ok([browsers, logins])
}

fn marked(text: &str, is_present: bool) -> Cell {
    if is_present {
        Cell::State(Badge::new(Tone::Info, "This one"), text.to_owned())
    } else {
        Cell::text(text)
    }
}

fn login_row(context: &RequestContext, login: &Login) -> Row {
    let parameters = [("user", login.user.as_str()), ("login", &login.id), ("next", context.url())];
    Row {
        name: login.user.clone(),
        cells: vec![
            marked(&login.id, login.current),
            Cell::Time(context.relative(login.created_at)),
            Cell::Time(context.relative(login.expires_at)),
            Cell::Action("End the login", url(END_ONE_PATH, &parameters)),
        ],
    }
}

fn row(context: &RequestContext, session: &BrowserSession) -> Row {
    let own = context.session.as_ref().map(|it| &it.record);
    let parameters =
        [("user", session.user.as_str()), ("id", &session.id), ("next", context.url())];
    Row {
        name: session.user.clone(),
        cells: vec![
            Cell::text(&session.connector),
            Cell::text(&session.address),
            marked(&session.user_agent, own.is_some_and(|it| it.browser_session_id == session.id)),
            Cell::Time(context.relative(session.created_at)),
            Cell::Time(context.relative(session.expires_at)),
            Cell::Action("End the session", url(END_ONE_PATH, &parameters)),
        ],
    }
}

fn back(context: &RequestContext) -> &str {
    if context.was_sent("next") { own_page(context.get("next")) } else { identity::PATH }
}

fn tabs(context: &RequestContext) -> Vec<Tab> {
    let tab = |name, path| Tab {
        name,
        url: url(path, &["user", "id", "next"].map(|name| (name, context.get(name)))),
        count: String::new(),
        is_current: context.request.path() == path,
    };
    if context.get("id").is_empty() {
        return Vec::new();
    }
    vec![tab("This session", END_ONE_PATH), tab("All sessions of the user", END_ALL_PATH)]
}

pub(in crate::console) async fn end_one(context: &RequestContext) -> Outcome {
    let user = user(context);
    let email = address_of(&user)?;
    let (id, effect) = match context.get("login") {
        "" => (
            context.get("id"),
            "One browser is signed out, its refresh tokens are revoked, and its applications are \
             notified. The other sessions stay. For a lost device, end all sessions of the user.",
        ),
        login => (
            login,
            "The terminal or console with this token must sign in again. The other logins stay.",
        ),
    };
    let command = muster("user session revoke").argument(id);
    Form::new(context, &format!("End a session of {email}"), command, back(context))
        .with_tabs(tabs(context))
        .effect(effect)
        .destructive()
        .run("End the session", async {
            let request = RevokeSessionsRequest { ids: vec![id.to_owned()], user: String::new() };
            let ended = ProviderClient::new(context.channel()).revoke_sessions(request).await?;
            Ok(match ended.into_inner().number {
                0 => "No such session was found, so none was ended.".to_owned(),
                _ => "You have ended the session.".to_owned(),
            })
        })
        .await
}

pub(in crate::console) async fn end_all(context: &RequestContext) -> Outcome {
    let user = user(context);
    let email = address_of(&user)?;
    let command = muster("user session revoke").flag("--user", email);
    Form::new(context, &format!("End the sessions of {email}"), command, back(context))
        .with_tabs(tabs(context))
        .effect(
            "The user is signed out of all browsers, this console and the command line. Their \
             refresh tokens are revoked, and their applications are notified. The user can sign \
             in again.",
        )
        .effect("The agents of managed clusters revoke the user's tokens there. Those of other clusters stay valid.")
        .destructive()
        .run("End the sessions", async {
            let request = RevokeSessionsRequest { ids: Vec::new(), user: user.clone() };
            let ended = ProviderClient::new(context.channel()).revoke_sessions(request).await?;
            Ok(format!("You have ended {}.", count(ended.into_inner().number, "session")))
        })
        .await
}
