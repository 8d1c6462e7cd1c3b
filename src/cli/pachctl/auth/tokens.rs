//! Commands that show, create and revoke tokens.

use clap::{Args, ValueEnum};
use muster_pachyderm::auth_v2::{
    GetRobotTokenRequest, RevokeAuthTokenRequest, RevokeAuthTokensForUserRequest,
    RotateRootTokenRequest, WhoAmIRequest, WhoAmIResponse,
};
use muster_state::auth::tokens::id_of;
use muster_state::secret::token_digest;
use muster_system::saturating_cast;
use muster_text::go_duration;
use serde::Serialize;

use super::activate::WARNING;
use super::{IgnoredArgs, ServerArgs, read_token};
use crate::arguments::shown::Shown;
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::{failure_without_code, raw};
use crate::format::go_format;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Whoami {
    #[command(flatten)]
    on: ServerArgs,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    ignored: IgnoredArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Machine-readable.
    Json,
}

impl Whoami {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = Server::open(invocation, self.on.context_kind()).await?;
        let response = server.call(server.auth().who_am_i(WhoAmIRequest {})).await;
        let who = response.map_err(|status| failure_without_code(&status).context("error"))?;
        output::data(&match self.output {
            None => format_text(&who),
            Some(Format::Json) => format_json(&who),
        })
    }
}

pub(crate) fn format_text(who: &WhoAmIResponse) -> String {
    let expires = who.expiration.as_ref().map(go_format::rfc822);
    let expires = expires.map_or_default(|time| format!("session expires: {time}\n"));
    format!("You are \"{}\"\n{expires}", who.username)
}

#[derive(Serialize)]
struct WhoamiJson<'a> {
    username: &'a str,
    expiration: Option<String>,
}

pub(crate) fn format_json(who: &WhoAmIResponse) -> String {
    let expiration = who.expiration.as_ref().map(|time| go_format::rfc3339_or_nil(Some(time)));
    format!("{}\n", output::to_json(WhoamiJson { username: &who.username, expiration }))
}

#[derive(Debug, Args)]
pub(crate) struct GetRobotToken {
    /// Name of the robot, with or without `robot:`.
    robot: String,
    /// Print only the token.
    #[arg(short, long)]
    quiet: bool,
    /// Lifetime of the token, such as `1h`. Default: unlimited.
    #[arg(long, default_value = "", hide_default_value = true)]
    ttl: String,
    #[command(flatten)]
    shown: Shown,
    #[command(flatten)]
    on: ServerArgs,
}

#[derive(Serialize)]
struct TokenJson<'a> {
    token: &'a str,
    /// Only Muster's tokens have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

impl GetRobotToken {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = Server::open(invocation, self.on.context_kind()).await?;
        let ttl = if self.ttl.is_empty() {
            0
        } else {
            let ttl = go_duration::parse(&self.ttl).map_err(|reason| {
                Failure::pachctl(format!("could not parse duration {:?}: {reason}", self.ttl))
            })?;
            // 0 means unlimited, so that less than a second is rounded up.
            saturating_cast::<i64>(ttl.as_secs().max(u64::from(!ttl.is_zero())))
        };

        let request = GetRobotTokenRequest { robot: self.robot, ttl };
        let response = server.call(server.auth().get_robot_token(request)).await;
        let token = response.map_err(|status| failure_without_code(&status))?.token;
        let id = server.is_muster().then(|| id_of(&token_digest(&token)));
        if self.shown.is_json() {
            return output::secret(&output::json_text(TokenJson { token: &token, id }));
        }
        // Standard output stays as pachctl prints it.
        if !self.quiet
            && let Some(id) = id
        {
            output::write_stderr_line(&format!("token ID: {id}"));
        }
        output::secret(&if self.quiet { format!("{token}\n") } else { format!("Token: {token}\n") })
    }
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// Revoke this token; `-` reads it from standard input.
    #[arg(long, default_value = "", hide_default_value = true)]
    token: String,
    /// Revoke all tokens of this `user:ADDRESS` or `robot:NAME`. At Muster, a user is signed out
    /// everywhere, and the case of the address does not matter.
    #[arg(long, default_value = "", hide_default_value = true)]
    user: String,
    #[command(flatten)]
    on: ServerArgs,
}

impl Revoke {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        if self.token.is_empty() && self.user.is_empty() {
            return Err(Failure::pachctl("one of --token or --user must be set"));
        }
        if !self.token.is_empty() && !self.user.is_empty() {
            return Err(Failure::pachctl("only one of --token or --user may be set"));
        }
        if self.token == "-" {
            self.token = read_token()?;
        }

        let server = Server::open(invocation, self.on.context_kind()).await?;
        let mut auth = server.auth();
        let response = if self.user.is_empty() {
            let request = RevokeAuthTokenRequest { token: self.token };
            server.call(auth.revoke_auth_token(request)).await.map(|response| response.number)
        } else {
            let request = RevokeAuthTokensForUserRequest { username: self.user };
            server
                .call(auth.revoke_auth_tokens_for_user(request))
                .await
                .map(|response| response.number)
        };
        let number = response.map_err(|status| failure_without_code(&status).context("error"))?;

        let noun = if number == 1 { "token" } else { "tokens" };
        output::data(&format!("{number} auth {noun} revoked\n"))
    }
}

#[derive(Debug, Args)]
pub(crate) struct RotateRootToken {
    /// New root token; `-` reads it from standard input. Default: a random token.
    #[arg(long, default_value = "", hide_default_value = true)]
    supply_token: String,
}

impl RotateRootToken {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let root_token = match self.supply_token.as_str() {
            "-" => read_token()?,
            _ => self.supply_token,
        };
        let server = Server::open(invocation, ContextKind::Active).await?;
        output::prepare_for_secret()?;
        let request = RotateRootTokenRequest { root_token };
        let response = server.call(server.auth().rotate_root_token(request)).await;
        let token = response.map_err(|status| raw(&status))?.root_token;
        output::secret(&format!("{WARNING}\nPachyderm auth token:\n{token}\n"))?;
        if server.is_muster() {
            output::write_stderr_line(
                "Also store the new root token where you keep the old one, such as \
                 installation/root-token: a restore needs it. Keep the old one too, until \
                 the next backup is written.",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;

    use super::*;

    #[test]
    fn the_expiration_is_printed_if_set() {
        let mut who =
            WhoAmIResponse { username: "robot:r".to_owned(), ..WhoAmIResponse::default() };
        assert_eq!(format_text(&who), "You are \"robot:r\"\n");
        assert_eq!(format_json(&who), "{\"expiration\":null,\"username\":\"robot:r\"}\n");
        who.expiration = Some(Timestamp { seconds: 1_924_905_600, nanos: 0 });
        let text = "You are \"robot:r\"\nsession expires: 31 Dec 30 00:00 UTC\n";
        assert_eq!(format_text(&who), text);
    }
}
