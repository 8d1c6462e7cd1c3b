//! `muster idp …`: the settings of the enterprise server's identity provider, with pachctl's
//! commands and output, and Muster's own commands for secrets and signing keys.

pub(crate) mod clients;

use std::fmt::Display;

use clap::{Args, Subcommand};
use muster_base::net::metadata::FORCE_ISSUER;
use muster_config::SettingsDocument;
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, SetIdentityServerConfigRequest,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{RotateSigningKeyRequest, UnlockPasswordRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::metadata::MetadataValue;

use super::input;
use crate::arguments::listing::ListStyle;
use crate::arguments::shown::Shown;
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::client::remote::request_failure;
use crate::cluster::effects::{self, Consent};
use crate::connector::stored as connectors;
use crate::output::{self, Failure};

/// Manage the identity provider of the enterprise server.
#[derive(Debug, Subcommand)]
pub(crate) enum Idp {
    /// Replace the settings of the identity provider.
    SetConfig {
        #[command(flatten)]
        document: DocumentArgs,
        /// Accept an issuer at which Muster does not answer, although there are managed clusters.
        #[arg(long)]
        force: bool,
    },
    /// Print the settings of the identity provider.
    GetConfig(Shown),
    /// Create a connector to an upstream identity provider or an LDAP directory.
    CreateConnector(DocumentArgs),
    /// Update a connector. `version` must be the stored version plus one.
    UpdateConnector(connectors::Update),
    /// Print a connector, including its secrets.
    GetConnector {
        /// ID of the connector.
        id: String,
        #[command(flatten)]
        shown: Shown,
    },
    /// Delete a connector. Its users lose their access, unless they have another account.
    DeleteConnector {
        /// ID of the connector.
        id: String,
        /// Do not ask for confirmation, even if logins need it.
        #[arg(short, long)]
        yes: bool,
    },
    /// List all connectors, each with the result of its last check by the replica that responds.
    #[command(visible_alias = "list-connectors")]
    ListConnector(ListStyle),
    /// Create an OIDC client, an application that may request tokens, and print its secret.
    CreateClient(DocumentArgs),
    /// Update an OIDC client.
    UpdateClient(clients::Update),
    /// Print an OIDC client, including its secret.
    GetClient {
        /// ID of the client.
        id: String,
        #[command(flatten)]
        shown: Shown,
    },
    /// Delete an OIDC client.
    DeleteClient {
        /// ID of the client.
        id: String,
        /// Do not ask for confirmation, even if logins need it.
        #[arg(short, long)]
        yes: bool,
    },
    /// List the IDs of all OIDC clients.
    #[command(visible_alias = "list-clients")]
    ListClient(ListStyle),
    /// Replace the secret of an OIDC client. The previous one stays valid for the time in `--keep`.
    RotateClientSecret(clients::RotateSecret),
    /// Forget the wrong passwords of a login name, so that its user can sign in again at once.
    Unlock {
        /// The name that the user types on the sign-in page.
        name: String,
        /// Only at this connector. Default: all.
        #[arg(long, value_name = "ID")]
        connector: Option<String>,
    },
    /// Replace the signing key immediately, after it or the data key leaked. All tokens that were
    /// signed before become invalid. Regular rotation is automatic.
    RotateKey,
}

#[derive(Debug, Args)]
pub(crate) struct DocumentArgs {
    /// YAML or JSON file; `-` is standard input.
    #[arg(long, default_value = "-", value_name = "FILE")]
    pub(crate) config: String,
}

impl DocumentArgs {
    pub(crate) fn read(&self) -> Result<Value, Failure> {
        input::read(&self.config).and_then(|text| muster_config::read(&text)).map_err(parse_failure)
    }
}

pub(crate) async fn run(command: Idp, invocation: &Invocation) -> Result<(), Failure> {
    // The command connects before any document is read, as in pachctl.
    let server = Server::open(invocation, ContextKind::Enterprise).await?;
    match command {
        Idp::SetConfig { document, force } => set_config(&server, &document, force).await,
        Idp::GetConfig(shown) => get_config(&server, shown).await,
        Idp::CreateConnector(document) => connectors::create(&server, &document).await,
        Idp::UpdateConnector(update) => update.run(&server).await,
        Idp::GetConnector { id, shown } => connectors::get(&server, id, shown).await,
        Idp::DeleteConnector { id, yes } => {
            effects::require_consent(&server, Step::DeleteConnector(id.clone()), Consent::yes(yes))
                .await?;
            connectors::delete(&server, id).await
        }
        Idp::ListConnector(style) => connectors::list(&server, style).await,
        Idp::CreateClient(document) => clients::create(&server, &document).await,
        Idp::UpdateClient(command) => command.run(&server).await,
        Idp::GetClient { id, shown } => clients::get(&server, id, shown).await,
        Idp::DeleteClient { id, yes } => {
            effects::require_consent(&server, Step::DeleteClient(id.clone()), Consent::yes(yes))
                .await?;
            clients::delete(&server, id).await
        }
        Idp::ListClient(style) => clients::list(&server, style).await,
        Idp::RotateClientSecret(command) => command.run(&server).await,
        Idp::Unlock { name, connector } => {
            unlock(&server, name, connector.unwrap_or_default()).await
        }
        Idp::RotateKey => rotate_key(&server).await,
    }
}

async fn set_config(server: &Server, document: &DocumentArgs, force: bool) -> Result<(), Failure> {
    let settings: SettingsDocument = parse_known(document.read()?)?;
    let mut request =
        tonic::Request::new(SetIdentityServerConfigRequest { config: Some(settings.into()) });
    if force {
        request.metadata_mut().insert(FORCE_ISSUER, MetadataValue::from_static("true"));
    }
    let response = server.call(server.identity().set_identity_server_config(request)).await;
    response.map_err(|status| failure_without_code(&status))?;
    server.confirm("Stored the settings of the identity provider");
    Ok(())
}

async fn get_config(server: &Server, shown: Shown) -> Result<(), Failure> {
    let request = GetIdentityServerConfigRequest {};
    let response = server.call(server.identity().get_identity_server_config(request)).await;
    let found =
        response.map_err(|status| failure_without_code(&status))?.config.unwrap_or_default();
    print_document(shown, &SettingsDocument::from(found))
}

async fn unlock(server: &Server, name: String, connector: String) -> Result<(), Failure> {
    let request = UnlockPasswordRequest { name, connector };
    let response = server.call(server.provider().unlock_password(request)).await;
    let response =
        response.map_err(|status| request_failure(server, "cannot unlock the name at", &status))?;
    output::write_stderr_line(
        "note: this does not end a block after wrong one-time codes. muster user describe ADDRESS \
         shows when that ends. If the device is lost, run muster user reset-totp ADDRESS",
    );
    output::data(if response.had_wrong_passwords {
        "unlocked\n"
    } else {
        "this name has no failed login attempts with a password; the rate limit for the user's network may apply\n"
    })
}

async fn rotate_key(server: &Server) -> Result<(), Failure> {
    let response =
        server.call(server.provider().rotate_signing_key(RotateSigningKeyRequest {})).await;
    let response = response
        .map_err(|status| request_failure(server, "cannot replace the signing key of", &status))?;
    output::data(&format!(
        "signing with the new key {}; all previous keys are deleted\n",
        response.kid
    ))
}

/// Parses a document that has no unknown keys.
fn parse_known<T: DeserializeOwned>(given: Value) -> Result<T, Failure> {
    input::refuse_unknown(&muster_config::ignored_keys::<T>(given.clone()))
        .map_err(parse_failure)?;
    muster_config::document(given).map_err(parse_failure)
}

pub(crate) fn parse_failure(reason: impl Display) -> Failure {
    Failure::pachctl(format!("unable to parse config: {reason}"))
}

/// Prints a document as pachctl does, followed by an empty line. Connectors and clients contain secrets.
pub(crate) fn print_document(shown: Shown, document: &impl Serialize) -> Result<(), Failure> {
    let options = serde_saphyr::ser_options! {
        indent_step: 4,
        compact_list_indent: false,
        // Long lines are not folded.
        folded_wrap_chars: usize::MAX,
    };
    let yaml = serde_saphyr::to_string_with_options(document, options);
    let yaml = yaml.map_err(|error| Failure::pachctl(error.to_string()))?;
    let json =
        serde_json::to_value(document).map_err(|error| Failure::pachctl(error.to_string()))?;
    shown.print_secret(&format!("{}\n\n", yaml.trim_end()), &json)
}
