//! `muster user reset-totp`.

use clap::Args;
use muster_proto::v1::ResetTotpRequest;
use muster_views::users::AFTER_TOTP_RESET;
use serde::Serialize;
use tonic::Code;

use crate::arguments::user::UserArgument;
use crate::client::connect::Invocation;
use crate::client::remote::{Remote, request_failure};
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct ResetTotp {
    #[command(flatten)]
    user: UserArgument,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct ResetJson {
    sessions: u64,
    tokens: u64,
    refresh_tokens: u64,
}

impl ResetTotp {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let user = self.user.get();
        let request = ResetTotpRequest { user: user.to_owned() };
        let ended = server.call(server.provider().reset_totp(request)).await.map_err(|status| {
            let failure = request_failure(&server, "cannot reset the one-time codes at", &status);
            if status.code() == Code::NotFound { failure.hint("muster user list") } else { failure }
        })?;

        for owner in &ended.enrollments {
            output::write_stderr_line(&format!("deleted the enrollment of {owner}"));
        }
        output::write_stderr_line(AFTER_TOTP_RESET);
        self.remote.output.print(
            || format!("reset the one-time codes of {user}, and ended their sessions\n"),
            || ResetJson {
                sessions: ended.number,
                tokens: ended.tokens,
                refresh_tokens: ended.refresh_tokens,
            },
        )
    }
}
