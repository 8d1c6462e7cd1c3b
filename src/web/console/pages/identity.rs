//! The identity provider: its issuer, connectors and clients. Their page also lists the sessions.

use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, ListIdpConnectorsRequest, ListOidcClientsRequest,
};
use muster_proto::v1::provider_client::ProviderClient;
use muster_proto::v1::{ListConnectorStatesRequest, ResetTotpRequest};
use muster_state::rpcs;
use muster_views::configuration::{Client, Connector, Kind as _};
use muster_views::users::AFTER_TOTP_RESET;
use tonic::Status;

use super::section::{Cell, Filter, IN_FILES, Row, Section, Sections, column, optional};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Tone, sentence};

pub(super) const PATH: &str = "/console/identity";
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
    let mut sections =
        vec![issuer(context).await?, connectors(context).await?, clients(context).await?];
    let [browsers, logins] = super::sessions::sections(context, user(context)).await?;
    sections.push(browsers);
    if !user(context).is_empty() {
        sections.push(logins);
    }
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
            IN_FILES,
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
            Cell::in_files(Connector::is_declared(&context.state, id)),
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
        columns: vec![column("Client"), optional("Name"), column("Redirect URIs"), IN_FILES],
        empty: "Each application that users sign in to needs a client. Create one:".to_owned(),
        first_step: "muster idp create-client",
        ..Section::default()
    };
    let clients =
        listed.clients.into_iter().map(|client| (client.id, (client.name, client.redirect_uris)));
    Ok(section.paged(context, "after-client", clients, |id, (name, uris)| {
        let is_declared = Client::is_declared(&context.state, id);
        vec![Cell::text(&name), Cell::text(&uris.join(", ")), Cell::in_files(is_declared)]
    }))
}

/// The parameter `user` as a principal; empty if there is none.
pub(super) fn user(context: &RequestContext) -> String {
    match context.get("user").trim().trim_start_matches("user:") {
        "" => String::new(),
        email => format!("user:{email}"),
    }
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

pub(super) fn address_of(user: &str) -> Result<&str, Status> {
    user.strip_prefix("user:")
        .ok_or_else(|| Status::invalid_argument("the URL does not specify a user"))
}
