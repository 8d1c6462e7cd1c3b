//! `muster cluster enrollment-token …`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use muster_proto::v1::{
    CreateEnrollmentTokenRequest, EnrollmentToken, ListEnrollmentTokensRequest,
    RevokeEnrollmentTokenRequest,
};
use muster_state::fleet::tiers::resembles_production;
use muster_state::limits::ENROLLMENT_TOKEN_SECONDS_MAX;
use muster_text::go_duration;
use muster_views::enrollment::uses_text;
use muster_views::management::attributes_text;
use serde::Serialize;

use super::enroll::Attributes;
use super::{fleet_failure, no_match};
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Connection, Format, Remote};
use crate::format::go_format::time_json;
use crate::format::relative_time::{in_future, whole_seconds};
use crate::format::table::Table;
use crate::output::{self, Exit, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum EnrollmentTokens {
    /// Create a token and print it. It is not shown again.
    Create(Box<Create>),
    /// List the tokens that have not expired.
    List(ListOptions),
    /// Delete a token. Its clusters stay enrolled.
    Revoke {
        /// ID of the token, as in the list.
        id: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Lifetime of the token, by default 1h and at most 7d. With `--reusable`, both are 10 years.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    ttl: Option<Duration>,
    /// Let the agent of `--cluster` enroll again whenever it has lost its credentials.
    #[arg(long, requires = "cluster", conflicts_with = "uses")]
    reusable: bool,
    /// Number of clusters that it can enroll, at most 1000.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// Only for this ID, which may be registered already. Default: any ID that is not registered.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    cluster: Option<String>,
    /// A note for other administrators.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    attributes: Attributes,
    #[command(flatten)]
    remote: Remote,
}

impl EnrollmentTokens {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            EnrollmentTokens::Create(command) => command.run(invocation).await,
            EnrollmentTokens::List(remote) => list(&remote, invocation).await,
            EnrollmentTokens::Revoke { id, connection } => {
                let server = connection.connect(invocation).await?;
                let request = RevokeEnrollmentTokenRequest { id: id.clone() };
                let response =
                    server.call(server.management().revoke_enrollment_token(request)).await;
                response.map_err(|it| fleet_failure(&server, "cannot revoke the token at", &it))?;
                output::data(&format!("enrollment token {id} is revoked\n"))
            }
        }
    }
}

#[derive(Serialize)]
struct CreatedTokenJson<'a> {
    token: TokenJson<'a>,
    secret: &'a str,
}

impl Create {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let ttl = self.ttl.map(checked_ttl).transpose()?;
        let server = self.remote.connect(invocation).await?;
        let token = EnrollmentToken {
            description: self.description,
            cluster: self.cluster.unwrap_or_default(),
            max_uses: self.uses,
            reusable: self.reusable,
            ..self.attributes.token(&server).await
        };
        let request = CreateEnrollmentTokenRequest { token: Some(token), ttl };
        let response = server.call(server.management().create_enrollment_token(request)).await;
        let created = response.map_err(|status| {
            let failure = fleet_failure(&server, "cannot create a token at", &status);
            let is_long = self.ttl.is_some_and(|ttl| ttl.as_secs() > ENROLLMENT_TOKEN_SECONDS_MAX);
            if is_long && !self.reusable {
                return failure.hint("for a long-lived token, set --cluster ID and --reusable");
            }
            failure
        })?;
        let token = created.token.unwrap_or_default();
        if self.remote.output == Format::Json {
            let value = CreatedTokenJson { token: token_json(&token), secret: &created.secret };
            return output::secret(&output::json_text(value));
        }
        // Standard output has only the token, for scripts.
        output::write_stderr_line(&format!(
            "enrollment token {} is valid until {}",
            token.id,
            whole_seconds(token.expires_at.as_ref())
        ));
        output::secret(&format!("{}\n", created.secret))
    }
}

fn checked_ttl(ttl: Duration) -> Result<prost_types::Duration, Failure> {
    let invalid =
        || Failure::new("--ttl must be 1s to 7d, or to 3650d with --reusable").exit(Exit::Usage);
    if ttl.is_zero() {
        return Err(invalid());
    }
    ttl.try_into().map_err(|_| invalid())
}

impl Attributes {
    /// A token that gives clusters these attributes. Warns of probable typing errors.
    pub(super) async fn token(&self, server: &Server) -> EnrollmentToken {
        let Attributes { region, tier, label } = self;
        no_match::warn_of_region_case(server, region).await;
        if resembles_production(tier) {
            output::write_stderr_line(&format!(
                "warning: only the tier production makes a loss critical, not the tier {tier}"
            ));
        }
        EnrollmentToken {
            region: region.clone(),
            tier: tier.clone(),
            labels: label.iter().cloned().collect(),
            max_uses: 1,
            ..EnrollmentToken::default()
        }
    }
}

#[derive(Serialize)]
struct TokensJson<'a> {
    tokens: Vec<TokenJson<'a>>,
}

async fn list(remote: &ListOptions, invocation: &Invocation) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let request = ListEnrollmentTokensRequest {};
    let response = server.call(server.management().list_enrollment_tokens(request)).await;
    let found = response.map_err(|it| fleet_failure(&server, "cannot list the tokens of", &it))?;

    let text = Table::of(&found.tokens)
        .column("ID", |it| &it.id)
        .column("USED", uses_text)
        .column("EXPIRES", |it| in_future(it.expires_at.as_ref(), found.time.as_ref()))
        .column("CLUSTER", |it| &it.cluster)
        .column("ATTRIBUTES", |it| attributes_text(&it.region, &it.tier, &it.labels))
        .column("CREATED BY", |it| &it.created_by)
        .column("DESCRIPTION", |it| &it.description)
        .text_or("no enrollment tokens");
    let ids = found.tokens.iter().map(|token| token.id.clone()).collect();
    let tokens = found.tokens.iter().map(token_json).collect();
    remote.print(Listing::of_table(ids, text, TokensJson { tokens }))
}

#[derive(Serialize)]
struct TokenJson<'a> {
    id: &'a str,
    description: &'a str,
    cluster: &'a str,
    region: &'a str,
    tier: &'a str,
    labels: &'a BTreeMap<String, String>,
    max_uses: u32,
    reusable: bool,
    suspended: bool,
    uses: u32,
    created_by: &'a str,
    created_at: Option<String>,
    expires_at: Option<String>,
}

fn token_json(token: &EnrollmentToken) -> TokenJson<'_> {
    TokenJson {
        id: &token.id,
        description: &token.description,
        cluster: &token.cluster,
        region: &token.region,
        tier: &token.tier,
        labels: &token.labels,
        max_uses: token.max_uses,
        reusable: token.reusable,
        suspended: token.suspended,
        uses: token.uses,
        created_by: &token.created_by,
        created_at: time_json(token.created_at.as_ref()),
        expires_at: time_json(token.expires_at.as_ref()),
    }
}
