//! The section `clients`. The clients of clusters and of Muster are not the files' own, because an
//! enrollment or a rotation changes them.

use std::collections::BTreeMap;

use muster_base::secrets::entropy;
use muster_identity::client_settings;
use muster_log::{CreateClient, DeleteClient, Texts, UpdateClient};
use muster_pachyderm::identity_v2::OidcClient;
use muster_proto::v1::ClientSettings;
use muster_replica::health::Declared;
use muster_state::access::AccessRule;
use muster_state::command::ReplicatedCommand as _;
use muster_state::rpcs;
use muster_views::configuration::{Client, EntryProblem, NOT_STORED, Secret};
use tonic::Status;

use super::change::{Change, Outcome};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::guards::{Logins, needed_clients};
use crate::services::identity::IdentityService;

pub(super) struct Stored {
    /// With its secret.
    client: OidcClient,
    settings: ClientSettings,
    needed_for: Option<Logins>,
    is_owned_by_setting: bool,
}

impl Section for Client {
    const READ: AccessRule = rpcs::IDENTITY_LIST_OIDC_CLIENTS.access;
    const CHANGE: AccessRule = UpdateClient::ACCESS;

    type Stored = Stored;

    fn list(
        run: &DryRun<'_>,
        identity: &IdentityService,
        _: Option<&BTreeMap<String, Client>>,
    ) -> Result<BTreeMap<String, Stored>, Status> {
        let mut needed = needed_clients(run.before);
        let votes = identity.server.votes();
        let entries = run.search.scan(run.before.identity().clients().iter()).map(|record| {
            let stored = Stored {
                client: identity.with_secret(record)?,
                settings: client_settings::of_client(record),
                needed_for: needed.remove(record.id.as_str()),
                is_owned_by_setting: votes.is_owned(&Declared::Client(record.id.clone())),
            };
            Ok((record.id.clone(), stored))
        });
        entries.collect()
    }

    fn exported(Stored { client, settings, .. }: &Stored) -> Client {
        Client {
            name: client.name.clone(),
            secret: (!settings.public).then_some(Secret::Stored),
            redirect_uris: client.redirect_uris.clone(),
            trusted_peers: client.trusted_peers.clone(),
            public: settings.public,
            device_flow: settings.device_flow,
            client_credentials: settings.client_credentials,
            post_logout_redirect_uris: settings.post_logout_redirect_uris.clone(),
            backchannel_logout_uri: settings.backchannel_logout_uri.clone(),
        }
    }

    fn is_declarable(stored: &Stored) -> bool {
        stored.needed_for.is_none() && !stored.is_owned_by_setting
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&Stored>,
    ) -> Result<Outcome, EntryProblem> {
        if let Some(logins) = stored.and_then(|it| it.needed_for.as_ref()) {
            return Ok(Outcome::Skip(format!("{logins} use it: remove it from the files")));
        }
        if stored.is_none() && self.secret == Some(Secret::Stored) {
            let is_of_cluster = self.redirect_uris.iter().any(|uri| is_callback_of_cluster(uri));
            return Ok(if is_of_cluster {
                Outcome::Skip("its cluster is not registered: remove it from the files".to_owned())
            } else {
                Outcome::Missed(format!("secret: {NOT_STORED}"))
            });
        }

        let secret = given_secret(self, context)?;
        let secret = secret.filter(|new| stored.is_none_or(|old| old.client.secret != *new));
        let new = Client { secret: (!self.public).then_some(Secret::Stored), ..self.clone() };
        let mut change = Change::between(stored.map(Client::exported).as_ref(), &new);
        change.hide(|change| change.field == "secret");

        match stored {
            None => {
                if self.secret.is_none() && !self.public {
                    change
                        .notes
                        .push(format!("muster idp get-client {name} prints its generated secret"));
                }
                create(self, context, name, secret)?;
            }
            Some(old) => {
                if secret.is_some() {
                    change.replace_secret("secret");
                }
                // The server still has the secret from before the client became public.
                let needs_secret = old.settings.public && !self.public;
                update(
                    self,
                    context,
                    name,
                    secret.or_else(|| needs_secret.then(entropy::client_secret)),
                )?;
            }
        }
        Ok(Outcome::Change(change))
    }

    fn prune(run: &mut DryRun<'_>, name: &str, _: &Stored) -> Result<Outcome, Status> {
        run.execute(DeleteClient { id: name.to_owned() })?;
        Ok(Outcome::deletion())
    }
}

/// Those of pachd, and of Pachyderm's Console.
fn is_callback_of_cluster(uri: &str) -> bool {
    uri.contains("/authorization-code/callback") || uri.contains("/oauth/callback/?inline=true")
}

fn given_secret(entry: &Client, context: &Context<'_, '_>) -> Result<Option<String>, EntryProblem> {
    match &entry.secret {
        Some(_) if entry.public => Err(EntryProblem::new(
            "secret",
            "a public client has no secret: remove secret or public",
        )),
        Some(secret) if !context.is_preview => context.secrets.read(secret, "secret"),
        Some(_) | None => Ok(None),
    }
}

fn settings(entry: &Client) -> ClientSettings {
    ClientSettings {
        public: entry.public,
        device_flow: entry.device_flow,
        client_credentials: entry.client_credentials,
        post_logout_redirect_uris: entry.post_logout_redirect_uris.clone(),
        backchannel_logout_uri: entry.backchannel_logout_uri.clone(),
    }
}

fn create(
    entry: &Client,
    context: &mut Context<'_, '_>,
    id: &str,
    secret: Option<String>,
) -> Result<(), Status> {
    let settings = client_settings::of_new_client(settings(entry), secret.is_some());
    let settings = settings.map_err(Status::invalid_argument)?;
    let secret_generated = secret.is_none();
    let mut client = context.identity.validate_client(OidcClient {
        id: id.to_owned(),
        name: entry.name.clone(),
        redirect_uris: entry.redirect_uris.clone(),
        trusted_peers: entry.trusted_peers.clone(),
        secret: secret.unwrap_or_else(entropy::client_secret),
    })?;
    client.settings = settings;
    context.run.execute(CreateClient { client: Some(client), secret_generated })
}

fn update(
    entry: &Client,
    context: &mut Context<'_, '_>,
    id: &str,
    secret: Option<String>,
) -> Result<(), Status> {
    let sealed = secret.map(|secret| context.identity.seal_client_secret(id, &secret));
    context.run.execute(UpdateClient {
        id: id.to_owned(),
        name: entry.name.clone(),
        redirect_uris: Some(Texts { texts: entry.redirect_uris.clone() }),
        trusted_peers: Some(Texts { texts: entry.trusted_peers.clone() }),
        settings: Some(client_settings::check(settings(entry)).map_err(Status::invalid_argument)?),
        secret_sealed: sealed.transpose()?.unwrap_or_default(),
        ..UpdateClient::default()
    })
}
