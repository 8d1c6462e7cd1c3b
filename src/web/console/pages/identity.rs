//! The identity provider: its issuer, connectors, clients and browser sessions.

use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, ListIdpConnectorsRequest, ListOidcClientsRequest,
};
use muster_proto::v1::provider_client::ProviderClient;
use muster_proto::v1::{
    ListConnectorStatesRequest, ListSessionsRequest, ResetTotpRequest, RevokeSessionsRequest,
};
use muster_state::rpcs::{self, Rpc};
use muster_views::users::AFTER_TOTP_RESET;
use tonic::Status;

use super::section::{Cell, Filter, Row, Section, Sections, column, optional, page_size};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::request_context::{RequestContext, own_page, url};
use crate::console::text::{Badge, Tone, count, count_of, sentence};

const PATH: &str = "/console/identity";
const FILTERS: &[Filter] = &[
    Filter { name: "text", label: "Connector or client", example: "Part of the ID" },
    Filter { name: "user", label: "Sessions of", example: "Whole e-mail address" },
];

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // The page does not reload itself, because its reads are audited.
    let frame = context.frame("Sign-in", muster("connector list")).without_updates();
    if !context.state.auth().is_on() {
        return Ok(context.show(&Sections::while_auth_is_off(frame)));
    }
    let sections = vec![
        issuer(context).await?,
        connectors(context).await?,
        clients(context).await?,
        sessions(context, user(context)).await?,
    ];
    Ok(context.show(&Sections { frame, action: None, filters: FILTERS, sections }))
}

async fn issuer(context: &RequestContext) -> Result<Section, Status> {
    let title = "Provider";
    if !context.may(rpcs::IDENTITY_GET_IDENTITY_SERVER_CONFIG) {
        return Ok(Section::needs_role(title, "identityAdmin"));
    }
    let mut identity = IdentityClient::new(context.channel());
    let response = identity.get_identity_server_config(GetIdentityServerConfigRequest {}).await?;
    let config = response.into_inner().config.filter(|config| !config.issuer.is_empty());
    let row = config.map(|config| {
        let lifetime =
            if config.id_token_expiry.is_empty() { "Default" } else { &config.id_token_expiry };
        Row { cells: vec![Cell::text(lifetime)], name: config.issuer }
    });
    Ok(Section {
        title,
        columns: vec![column("Issuer"), optional("Lifetime of ID tokens")],
        rows: row.into_iter().collect(),
        empty: "No issuer is set, so users cannot sign in. Set one:".to_owned(),
        first_step: "muster idp set-config",
        summary: "Browsers and clusters must reach Muster at this URL.".to_owned(),
        ..Section::default()
    })
}

async fn connectors(context: &RequestContext) -> Result<Section, Status> {
    let title = "Connectors";
    if !context.may(rpcs::IDENTITY_LIST_IDP_CONNECTORS) {
        return Ok(Section::needs_role(title, "idpAdmin"));
    }

    let mut identity = IdentityClient::new(context.channel()).max_decoding_message_size(usize::MAX);
    let listed = identity.list_idp_connectors(ListIdpConnectorsRequest {}).await?.into_inner();
    let mut provider = ProviderClient::new(context.channel());
    let checked = provider.list_connector_states(ListConnectorStatesRequest {}).await?.into_inner();

    let section = Section {
        title,
        columns: vec![
            column("Connector"),
            column("State"),
            optional("Name"),
            optional("Type"),
            optional("Checked"),
            optional("Certificate ends"),
        ],
        empty: "Users sign in through a connector to your identity provider. Create one:"
            .to_owned(),
        first_step: "muster connector create",
        ..Section::default()
    };
    let connectors = listed
        .connectors
        .into_iter()
        .map(|connector| (connector.id, (connector.name, connector.r#type)));
    Ok(section.paged(context, "after-connector", connectors, |id, (name, kind)| {
        let state = checked.states.iter().find(|state| state.id == id);
        let badge = match state {
            None => Badge::new(Tone::Idle, "Not checked"),
            Some(state) if state.error.is_empty() => Badge::new(Tone::Good, "Working"),
            Some(_) => Badge::new(Tone::Bad, "Failing"),
        };
        vec![
            Cell::State(badge, state.map_or_default(|state| sentence(&state.error))),
            Cell::text(&name),
            Cell::text(&kind),
            Cell::Time(context.relative(state.and_then(|state| state.checked_at))),
            Cell::Time(context.relative(state.and_then(|state| state.certificate_expires_at))),
        ]
    }))
}

async fn clients(context: &RequestContext) -> Result<Section, Status> {
    let title = "Clients";
    if !context.may(rpcs::IDENTITY_LIST_OIDC_CLIENTS) {
        return Ok(Section::needs_role(title, "oidcAppAdmin"));
    }
    let mut identity = IdentityClient::new(context.channel()).max_decoding_message_size(usize::MAX);
    let listed = identity.list_oidc_clients(ListOidcClientsRequest {}).await?.into_inner();

    let section = Section {
        title,
        columns: vec![column("Client"), optional("Name"), column("Redirect URIs")],
        empty: "Each application that users sign in to needs a client. Create one:".to_owned(),
        first_step: "muster idp create-client",
        ..Section::default()
    };
    let clients =
        listed.clients.into_iter().map(|client| (client.id, (client.name, client.redirect_uris)));
    Ok(section.paged(context, "after-client", clients, |_, (name, uris)| {
        vec![Cell::text(&name), Cell::text(&uris.join(", "))]
    }))
}

/// The sessions of a principal, or all sessions if it is empty.
pub(super) async fn sessions(context: &RequestContext, user: String) -> Result<Section, Status> {
    let sees_all =
        context.may(Rpc { access: rpcs::OTHERS_SESSIONS, ..rpcs::PROVIDER_LIST_SESSIONS });
    if !sees_all && !user.is_empty() {
        return Ok(Section::needs_role("Browser sessions", "clusterAdmin"));
    }
    let title = if sees_all { "Browser sessions" } else { "Your browser sessions" };

    let after = context.get("after-session");
    let request = ListSessionsRequest { user, after_id: after.to_owned() };
    let mut listed =
        ProviderClient::new(context.channel()).list_sessions(request).await?.into_inner();
    let has_more = listed.more || listed.sessions.len() > page_size();
    listed.sessions.truncate(page_size());

    let rows = listed.sessions.iter().map(|session| Row {
        name: session.user.clone(),
        cells: vec![
            Cell::text(&session.connector),
            Cell::text(&session.address),
            Cell::Time(context.relative(session.created_at)),
            Cell::Time(context.relative(session.expires_at)),
            Cell::Action(
                "End sessions",
                url("/console/identity/end-sessions", &[("user", &session.user)]),
            ),
        ],
    });
    let page_url = |id: &str| context.url_with(context.request.path(), &[("after-session", id)]);
    Ok(Section {
        title,
        columns: vec![
            column("User"),
            optional("Connector"),
            optional("Address"),
            optional("Started"),
            optional("Ends"),
            column("Action"),
        ],
        rows: rows.collect(),
        empty: "No session was found. One starts when a user signs in through a connector."
            .to_owned(),
        first_step: "",
        summary: count_of(&listed.sessions, "session"),
        first_url: (!after.is_empty()).then(|| page_url("")),
        next_url: if has_more {
            listed.sessions.last().map(|session| page_url(&session.id))
        } else {
            None
        },
    })
}

/// The parameter `user` as a principal; empty if there is none.
fn user(context: &RequestContext) -> String {
    match context.get("user").trim().trim_start_matches("user:") {
        "" => String::new(),
        email => format!("user:{email}"),
    }
}

pub(in crate::console) async fn end_sessions(context: &RequestContext) -> Outcome {
    let user = user(context);
    let email = address_of(&user)?;
    let command = muster("user session revoke").flag("--user", email);
    let back = if context.was_sent("next") { own_page(context.get("next")) } else { PATH };
    Form::new(context, &format!("End the sessions of {email}"), command, back)
        .effect(
            "The user is signed out of all browsers, this console and the command line. Their \
             refresh tokens are revoked, and their applications are notified. The user can sign \
             in again.",
        )
        .effect("Tokens that clusters have issued stay valid. To revoke them too, lock the user.")
        .destructive()
        .run("End the sessions", async {
            let request = RevokeSessionsRequest { ids: Vec::new(), user: user.clone() };
            let ended = ProviderClient::new(context.channel()).revoke_sessions(request).await;
            ended.map(|response| {
                format!("You have ended {}.", count(response.into_inner().number, "session"))
            })
        })
        .await
}

pub(in crate::console) async fn reset_totp(context: &RequestContext) -> Outcome {
    let user = user(context);
    let email = address_of(&user)?;
    let command = muster("user reset-totp").argument(email);
    Form::new(context, &format!("Reset the one-time codes of {email}"), command, "/console/users")
        .effect("The codes of the user's device stop working, and their sessions at Muster end.")
        .effect(AFTER_TOTP_RESET)
        .destructive()
        .run("Reset the codes", async {
            let request = ResetTotpRequest { user: user.clone() };
            let reset = ProviderClient::new(context.channel()).reset_totp(request).await;
            reset.map(|reset| {
                format!(
                    "You have reset the one-time codes of {}.",
                    reset.get_ref().enrollments.join(" and ")
                )
            })
        })
        .await
}

fn address_of(user: &str) -> Result<&str, Status> {
    user.strip_prefix("user:")
        .ok_or_else(|| Status::invalid_argument("the URL does not specify a user"))
}
