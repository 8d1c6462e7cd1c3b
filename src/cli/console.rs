//! `muster console`.

use clap::Args;
use muster_base::net::address::Address;
use muster_proto::v1::{CreateConsoleLinkRequest, CreateConsoleLinkResponse};

use crate::client::connect::Invocation;
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Failure};
use crate::pachctl::auth::open_browser;

/// Open the web console in a browser, signed in as you. The link works once, for five minutes.
#[derive(Debug, Args)]
pub(crate) struct Console {
    #[command(flatten)]
    connection: Connection,
    /// Print the link without opening a browser.
    #[arg(short = 'b', long)]
    no_browser: bool,
}

impl Console {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        let link =
            server.call(server.console().create_link(CreateConsoleLinkRequest::default())).await;
        let link = link.map_err(|status| {
            request_failure(&server, "cannot get a link to the console from", &status)
        })?;
        let url = url(server.replica_address(), &link);
        output::data(&format!("{url}\n"))?;
        if !self.no_browser && !open_browser(&url).await {
            output::write_stderr_line("No browser could be started: open this link yourself.");
        }
        Ok(())
    }
}

/// Unless the server knows better, the console is on the host of its API. With port 0, it has the
/// API's address.
pub fn url(api: &Address, link: &CreateConsoleLinkResponse) -> String {
    let host = match api {
        Address::Tcp { host, .. } => host,
        Address::Unix { .. } => "localhost",
    };
    let origin = match u16::try_from(link.port) {
        Ok(0) if link.origin.is_empty() => api.uri(),
        Ok(port) if link.origin.is_empty() => {
            Address::Tcp { host: host.to_owned(), port, secured: link.tls }.uri()
        }
        Ok(_) | Err(_) => link.origin.clone(),
    };
    origin + &link.path
}
