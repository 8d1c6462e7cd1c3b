//! Logs in with a browser, with a code for another device's browser, or with an ID token.

use std::error::Error as _;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use muster_identity::device_client::{DeviceClient, DeviceError};
use muster_pachyderm::auth_v2::{AuthenticateRequest, GetOidcLoginRequest, GetOidcLoginResponse};
use tokio::process::Command;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{IgnoredArgs, ServerArgs, read_secret, store_token};
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

pub(crate) const NO_PROVIDER: &str = "no authentication providers are configured";
/// The public OIDC client of `--device`, which `muster init` creates.
pub(crate) const DEVICE_CLIENT: &str = "muster-cli";
const NOTICE: &str = "You will momentarily be directed to your IdP and asked to authorize Pachyderm to \
use your login.";
const INSTRUCTION: &str = "Paste the following URL into a browser if not automatically redirected:";
/// Programs that open a browser; the first one that exists is used.
const BROWSER_COMMANDS: &[&str] = if cfg!(target_os = "macos") {
    &["open"]
} else {
    &["xdg-open", "x-www-browser", "www-browser"]
};
/// How long to wait for the failure of such a program.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(1);
/// A wait that fails sooner was not ended by the timeout of a proxy.
const PROXY_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// A login has expired at the server by then.
const LOGIN_TIME_MAX: Duration = Duration::from_mins(3);

/// Log in. Opens the identity provider in a browser and waits until the login is complete.
#[derive(Debug, Args)]
pub(crate) struct Login {
    #[command(flatten)]
    on: ServerArgs,
    #[command(flatten)]
    method: LoginMethod,
    #[command(flatten)]
    ignored: IgnoredArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LoginMethod {
    /// Print the URL without opening a browser.
    #[arg(short = 'b', long)]
    no_browser: bool,
    /// Log in with an ID token of the identity provider, read from standard input.
    #[arg(short = 't', long)]
    id_token: bool,
    /// Print a short code, with which you sign in on any device that has a browser.
    #[arg(long, conflicts_with = "id_token")]
    device: bool,
    /// The public OIDC client for `--device`.
    #[arg(long, value_name = "ID", default_value = DEVICE_CLIENT, requires = "device")]
    client_id: String,
}

impl Login {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = Server::open(invocation, self.on.context_kind()).await?;
        if !server.has_context() {
            let address = &server.address;
            return Err(Failure::new(format!(
                "no selected context points to {address}, so a token could not be stored"
            ))
            .hint(format!("muster login {address}")));
        }
        let token = self.method.sign_in(&server).await?;
        store_token(invocation, &server.context.name, &token)
    }
}

impl LoginMethod {
    /// Returns the new token.
    pub(crate) async fn sign_in(&self, server: &Server) -> Result<String, Failure> {
        if self.id_token {
            authenticate(server, read_id_token()?).await
        } else if self.device {
            self.with_device(server).await
        } else {
            self.with_browser(server).await
        }
    }

    async fn with_device(&self, server: &Server) -> Result<String, Failure> {
        let login_url = start_login(server).await?.login_url;
        let failure = |error: DeviceError| {
            Failure::new("cannot sign in with a code").cause(error.to_string())
        };
        let client =
            DeviceClient::new(&login_url, &self.client_id, &server.roots).map_err(failure)?;

        let device = client.start().await.map_err(|error| {
            let hint = if matches!(error, DeviceError::Client(_)) {
                format!(
                    "an administrator must create the client {} with public and device_flow, and add it \
                     to the trusted_peers of {}",
                    self.client_id, client.audience
                )
            } else {
                "use --no-browser instead, which prints a link for any browser".to_owned()
            };
            failure(error).hint(hint)
        })?;

        let uri = &device.verification_uri;
        let code = &device.user_code;
        output::data(&format!(
            "Open this page on any device:\n\n{uri}\n\nand enter the code {code}\n"
        ))?;
        let token = authenticate(server, client.id_token(device).await.map_err(failure)?).await?;
        output::data("You are signed in.\n").map(|()| token)
    }

    async fn with_browser(&self, server: &Server) -> Result<String, Failure> {
        let login = start_login(server).await?;
        // Scripts expect the URL on a line of its own.
        output::data(&format!("{NOTICE}\n\n{INSTRUCTION}\n\n{}\n\n\n", login.login_url))?;
        if !self.no_browser && !open_browser(&login.login_url).await {
            output::data("Couldn't open a browser, visit the page manually.\n")?;
        }

        output::data("Retrieving Pachyderm token...\n")?;
        let outer = format!(
            "authorization failed (OIDC state token: {:?}; Pachyderm logs may contain more information)",
            redacted_state(&login.state)
        );
        let request = AuthenticateRequest { oidc_state: login.state, ..Default::default() };
        let token = wait_for_login(server, request).await;
        token.map_err(|status| failure_without_code(&status).context(&outer))
    }
}

/// A proxy may end the request long before the user has signed in. Repeating it does no harm, because
/// a login yields only one token.
async fn wait_for_login(server: &Server, request: AuthenticateRequest) -> Result<String, Status> {
    let give_up_at = Instant::now() + LOGIN_TIME_MAX;
    loop {
        let sent_at = Instant::now();
        let status = match server.call(server.auth().authenticate(request.clone())).await {
            Ok(response) => return Ok(response.pach_token),
            Err(status) => status,
        };

        let is_broken = status.code() == Code::Unavailable || status.source().is_some();
        let was_cut = is_broken && sent_at.elapsed() >= PROXY_TIMEOUT_MIN;
        if !was_cut || Instant::now() >= give_up_at {
            return Err(status);
        }
    }
}

pub(crate) async fn start_login(server: &Server) -> Result<GetOidcLoginResponse, Failure> {
    let login = server.call(server.auth().get_oidc_login(GetOidcLoginRequest {})).await;
    login.map_err(|status| {
        if [Code::ResourceExhausted, Code::Unavailable, Code::DeadlineExceeded]
            .contains(&status.code())
        {
            return failure_without_code(&status).context("cannot start the login");
        }
        Failure::pachctl(NO_PROVIDER)
            .hint(format!("response of the server: {}", failure_without_code(&status).text()))
    })
}

fn read_id_token() -> Result<String, Failure> {
    output::write_stderr("ID token: ");
    let line = read_secret()
        .map_err(|error| Failure::pachctl(format!("could not read id token: {error}")))?;
    let id_token = line.map(|line| line.trim().to_owned());
    id_token.ok_or_else(|| Failure::pachctl("could not read id token: EOF"))
}

pub(crate) async fn authenticate(server: &Server, id_token: String) -> Result<String, Failure> {
    let request = AuthenticateRequest { id_token, ..Default::default() };
    let response = server.call(server.auth().authenticate(request)).await;
    response.map(|it| it.pach_token).map_err(|status| {
        failure_without_code(&status)
            .context("authorization failed (Pachyderm logs may contain more information)")
    })
}

/// Opens a browser and returns whether that succeeded. Its output is discarded.
pub(crate) async fn open_browser(url: &str) -> bool {
    // The URL is the server's: other schemes could start other programs on this machine.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return false;
    }
    let opened = BROWSER_COMMANDS.iter().find_map(|opener| {
        let mut opener = Command::new(opener);
        let silent = opener.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        silent.arg(url).spawn().ok()
    });
    let Some(mut opened) = opened else { return false };
    // Without a display the program exits immediately; a browser keeps running.
    let exited = tokio::time::timeout(BROWSER_TIMEOUT, opened.wait()).await;
    exited.map_or(true, |exited| exited.is_ok_and(|status| status.success()))
}

/// The first half of a state: identifies the login in the server's log, but cannot complete it.
fn redacted_state(state: &str) -> String {
    let half: String = state.chars().take(state.chars().count() / 2).collect();
    format!("{half}.../{}", state.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_redacted() {
        assert_eq!(redacted_state("abcdefg"), "abc.../7");
        assert_eq!(redacted_state(""), ".../0");
    }

    #[tokio::test]
    async fn only_http_urls_are_opened() {
        assert!(!open_browser("file:///etc/passwd").await);
        assert!(!open_browser("--version").await);
    }
}
