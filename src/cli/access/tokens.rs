//! `muster access token …`: the tokens that Muster has issued for its own API.

use clap::{Args, Subcommand};
use muster_proto::v1::{ListTokensRequest, RevokeTokenByIdRequest, TokenSummary};
use muster_text::escape::escape_line;
use serde::Serialize;

use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::Invocation;
use crate::client::remote::{Remote, request_failure};
use crate::format::go_format::time_json;
use crate::format::relative_time::whole_seconds;
use crate::format::table::Table;
use crate::output::Failure;

/// List and revoke the tokens of users and robots at Muster.
#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// List the valid tokens with their owners, creators, times of issue and expiry. The tokens themselves are not shown.
    List(List),
    /// Revoke one token. The other tokens of its owner stay valid.
    Revoke(Revoke),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only the tokens of this email address or `robot:NAME`.
    #[arg(long, value_name = "PRINCIPAL")]
    owner: Option<String>,
    /// Only the tokens that this email address or `robot:NAME` has created.
    #[arg(long, value_name = "PRINCIPAL")]
    created_by: Option<String>,
    #[command(flatten)]
    remote: ListOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// ID of the token, as in `muster access token list`.
    id: String,
    #[command(flatten)]
    remote: Remote,
}

impl Token {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Token::List(command) => command.run(invocation).await,
            Token::Revoke(command) => command.run(invocation).await,
        }
    }
}

#[derive(Serialize)]
struct TokensJson<'a> {
    tokens: Vec<TokenJson<'a>>,
}

#[derive(Serialize)]
struct TokenJson<'a> {
    id: &'a str,
    owner: &'a str,
    created_by: &'a str,
    issued_at: Option<String>,
    expires_at: Option<String>,
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let mut request = ListTokensRequest {
            owner: self.owner.unwrap_or_default(),
            created_by: self.created_by.unwrap_or_default(),
            page_token: String::new(),
        };
        let mut tokens: Vec<TokenSummary> = Vec::new();
        loop {
            let page = server.call(server.management().list_tokens(request.clone())).await;
            let page = page
                .map_err(|status| request_failure(&server, "cannot list the tokens of", &status))?;
            tokens.extend(page.tokens);
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        tokens.sort_by_cached_key(|it| (it.owner.clone(), it.issue_number));

        let ids = tokens.iter().map(|it| it.id.clone()).filter(|id| !id.is_empty()).collect();
        let text = Table::of(&tokens)
            .column("ID", |it| &it.id)
            .column("OWNER", |it| &it.owner)
            .column("CREATED BY", |it| &it.created_by)
            .column("ISSUED", |it| whole_seconds(it.issued_at.as_ref()))
            .column("EXPIRES", |it| {
                time_json(it.expires_at.as_ref()).unwrap_or_else(|| "never".to_owned())
            })
            .text_or("no tokens");
        let listed = tokens.iter().map(|it| TokenJson {
            id: &it.id,
            owner: &it.owner,
            created_by: &it.created_by,
            issued_at: time_json(it.issued_at.as_ref()),
            expires_at: time_json(it.expires_at.as_ref()),
        });
        self.remote.print(Listing::of_table(ids, text, TokensJson { tokens: listed.collect() }))
    }
}

#[derive(Serialize)]
struct RevokedJson<'a> {
    revoked: &'a str,
    owner: &'a str,
}

impl Revoke {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = RevokeTokenByIdRequest { id: self.id.clone() };
        let response = server.call(server.management().revoke_token_by_id(request)).await;
        let done = response.map_err(|status| {
            request_failure(&server, "cannot revoke the token at", &status)
                .next_step("muster access token list")
        })?;
        self.remote.output.print(
            || format!("revoked a token of {}\n", escape_line(&done.owner)),
            || RevokedJson { revoked: &self.id, owner: &done.owner },
        )
    }
}
