//! The tokens that Muster has issued: their list, and their revocation.

use muster_pachyderm::auth_v2::RevokeAuthTokensForUserRequest;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{ListTokensRequest, RevokeTokenByIdRequest, TokenSummary};
use muster_state::rpcs;
use tonic::Status;

use super::Tab;
use super::access::PATH;
use super::section::{Cell, Section, column};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::count;

const REVOKE_ONE_PATH: &str = "/console/access/revoke-token";
const REVOKE_ALL_PATH: &str = "/console/access/revoke";

pub(super) async fn section(context: &RequestContext) -> Result<Section, Status> {
    let title = "Tokens";
    if !context.may(rpcs::MANAGEMENT_LIST_TOKENS) {
        return Ok(Section::needs_role(title, "clusterAdmin"));
    }

    let section = Section {
        title,
        columns: vec![
            column("Owner and ID"),
            column("Issued"),
            column("Expires"),
            column("Action"),
        ],
        empty: "Programs use the token of a robot. Create one:".to_owned(),
        first_step: "muster auth get-robot-token --enterprise NAME",
        ..Section::default()
    };
    // A root token has no ID. It is replaced, not revoked.
    let tokens = list(context, "").await?.into_iter().filter(|token| !token.id.is_empty());
    let tokens = tokens.map(|token| (format!("{} ({})", token.owner, token.id), token));
    Ok(section.paged(context, "after-token", tokens, |_, token| {
        let address = url(REVOKE_ONE_PATH, &[("principal", &token.owner), ("id", &token.id)]);
        vec![
            Cell::Text(issue_text(context, &token)),
            Cell::Text(expiry_text(context, &token)),
            Cell::Action("Revoke", address),
        ]
    }))
}

/// The tokens of `owner`, or all if it is empty.
async fn list(context: &RequestContext, owner: &str) -> Result<Vec<TokenSummary>, Status> {
    let mut api = ManagementClient::new(context.channel());
    let mut request = ListTokensRequest { owner: owner.to_owned(), ..ListTokensRequest::default() };
    let mut tokens = Vec::new();
    loop {
        let page = api.list_tokens(request.clone()).await?.into_inner();
        tokens.extend(page.tokens);
        if page.next_page_token.is_empty() {
            return Ok(tokens);
        }
        request.page_token = page.next_page_token;
    }
}

/// Such as `issued 3 days ago by robot:ci`. A phone shows no headers, so the text explains itself.
fn issue_text(context: &RequestContext, token: &TokenSummary) -> String {
    let time = match token.issued_at {
        Some(_) => context.relative(token.issued_at).text().to_owned(),
        None => "at an unknown time".to_owned(),
    };
    match token.created_by.as_str() {
        "" => format!("issued {time}"),
        creator => format!("issued {time} by {creator}"),
    }
}

fn expiry_text(context: &RequestContext, token: &TokenSummary) -> String {
    match token.expires_at {
        Some(_) => format!("expires {}", context.relative(token.expires_at).text()),
        None => "never expires".to_owned(),
    }
}

fn tabs(context: &RequestContext) -> Vec<Tab> {
    let tab = |name, path| Tab {
        name,
        url: url(path, &[("principal", context.get("principal")), ("id", context.get("id"))]),
        count: String::new(),
        is_current: context.request.path() == path,
    };
    if context.get("id").is_empty() {
        return Vec::new();
    }
    vec![tab("This token", REVOKE_ONE_PATH), tab("All tokens of its owner", REVOKE_ALL_PATH)]
}

pub(in crate::console) async fn revoke_one(context: &RequestContext) -> Outcome {
    let id = context.get("id");
    let tokens = list(context, context.get("principal")).await?;
    let token = tokens.iter().find(|token| !id.is_empty() && token.id == id);
    let token =
        token.ok_or_else(|| Status::not_found("this token has expired, or is revoked already"))?;

    let owner = &token.owner;
    let command = muster("access token revoke").argument(id);
    Form::new(context, &format!("Revoke a token of {owner}"), command, PATH)
        .with_tabs(tabs(context))
        .effect(format!("The token {id} was {}, and {}.", issue_text(context, token), expiry_text(context, token)))
        .effect("It stops working immediately, and cannot be restored. The other tokens of its owner stay valid.")
        .destructive()
        .run("Revoke the token", async {
            let request = RevokeTokenByIdRequest { id: id.to_owned() };
            ManagementClient::new(context.channel()).revoke_token_by_id(request).await?;
            Ok(format!("You have revoked the token {id} of {owner}."))
        })
        .await
}

pub(in crate::console) async fn revoke_all(context: &RequestContext) -> Outcome {
    let principal = context.get("principal").trim();
    if principal.is_empty() {
        return Err(Status::invalid_argument("the URL does not specify a user or robot"));
    }
    let command = muster("auth revoke --enterprise").flag("--user", principal);
    Form::new(context, &format!("Revoke the tokens of {principal}"), command, PATH)
        .with_tabs(tabs(context))
        .effect(
            "All tokens of this user or robot at this server stop working immediately, and cannot \
             be restored. Programs that use them fail until they get a new one. Its roles remain.",
        )
        .confirm_name(principal)
        .run("Revoke the tokens", async {
            let request = RevokeAuthTokensForUserRequest { username: principal.to_owned() };
            let mut auth = AuthClient::new(context.channel());
            let revoked = auth.revoke_auth_tokens_for_user(request).await?.into_inner().number;
            Ok(format!(
                "You have revoked {} of {principal}.",
                count(revoked.unsigned_abs(), "token")
            ))
        })
        .await
}
