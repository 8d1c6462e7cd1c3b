//! `muster connector …`. `muster idp` offers those that pachctl has under their names there.

mod check;
mod delete;
pub(crate) mod stored;

use clap::Subcommand;

use self::check::Check;
use self::delete::Deletion;
use crate::arguments::listing::ListStyle;
use crate::arguments::shown::Shown;
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::output::Failure;
use crate::pachctl::idp::{self, DocumentArgs, Idp};

/// Connect identity providers, directories and CI platforms.
#[derive(Debug, Subcommand)]
pub(crate) enum Connector {
    /// List all connectors, each with the result of its last check by the replica that responds.
    List(ListStyle),
    /// Print a connector, including its secrets.
    Describe {
        /// ID of the connector.
        id: String,
        #[command(flatten)]
        shown: Shown,
    },
    /// Create a connector to an upstream identity provider or an LDAP directory.
    Create(DocumentArgs),
    /// Update a connector. `version` must be the stored version plus one.
    Update(stored::Update),
    /// Delete a connector, and end the access of its users who have no other account.
    ///
    /// To change its settings, use `update`, which signs nobody out.
    Delete(Box<Deletion>),
    /// Check a connector against its identity provider or directory, without a login.
    Check(Check),
}

pub(crate) async fn run(command: Connector, invocation: &Invocation) -> Result<(), Failure> {
    let command = match command {
        Connector::List(style) => Idp::ListConnector(style),
        Connector::Describe { id, shown } => Idp::GetConnector { id, shown },
        Connector::Create(document) => Idp::CreateConnector(document),
        Connector::Update(update) => Idp::UpdateConnector(update),
        Connector::Check(check) => {
            return check.run(&Server::open(invocation, ContextKind::Enterprise).await?).await;
        }
        Connector::Delete(deletion) => return Box::pin(deletion.run(invocation)).await,
    };
    idp::run(command, invocation).await
}
