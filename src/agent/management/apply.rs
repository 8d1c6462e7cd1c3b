//! Applies the record to the cluster. Each step can be interrupted anywhere, and is then repeated.

use std::collections::BTreeSet;

use muster_base::secrets::entropy;
use muster_pachyderm::enterprise_v2::{ActivateRequest, State};
use muster_types::v1::SubmitSecretsRequest;
use tonic::{Code, Status};
use tracing::{info, warn};

use super::record::NewSecrets;
use super::{ManagementRecord, Manager, Task};

/// The default lifetime of a user's token in pachd. The next login replaces the user's groups.
const SESSION_US: u64 = 30 * 24 * 3600 * 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupCheck {
    RecentChanges,
    AlsoSettled,
}

/// Fails if reading back a change has shown that pachd did not store it.
pub(super) fn verify(is_stored: bool, what: &str) -> Result<(), Status> {
    if is_stored { Ok(()) } else { Err(Status::unknown(format!("pachd has not stored {what}"))) }
}

impl Manager {
    /// Stops early when further locks arrive, so that the next round can begin with them.
    pub(super) async fn revoke_tokens(&self) -> Result<(), Status> {
        let record = self.record();
        let started = self.clock.now();
        let due = record.locks.due();
        let known = if record.locks.is_idle() { Vec::new() } else { self.cluster.users().await? };
        let revocations = due.revocations(&known);

        let mut done = Vec::new();
        for (user, names) in &revocations {
            for name in names {
                self.cluster.revoke_tokens(name).await?;
            }
            done.push(*user);
            if self.record().received.locks != record.received.locks {
                break;
            }
        }

        self.change(|stored| {
            stored.locks.revoked(&due.only(&done), started);
            if done.len() == revocations.len() {
                stored.applied.locks = record.received.locks;
            }
        })
        .await?;
        self.sweep(&record, &known).await
    }

    /// Revokes the tokens of the next users with an older lock. There are none, unless the database
    /// of the cluster was restored, or it has another login.
    async fn sweep(&self, record: &ManagementRecord, known: &[String]) -> Result<(), Status> {
        let mut sweep = self.sweep.lock().await;
        for name in sweep.start_round(&record.locks, known) {
            if self.record().received.locks != record.received.locks {
                break;
            }
            let had_token = self.cluster.revoke_tokens(&name).await?;
            if had_token {
                warn!(user = name, "revoked a token of a locked user");
            }
            sweep.revoked(name, had_token);
        }

        let outcome = match sweep.intruder() {
            Some(user) => Err(Status::unknown(format!("{user} had a token again"))),
            None => Ok(()),
        };
        self.note(Task::Sweep, &outcome);
        Ok(())
    }

    /// Users whom the cluster does not know get their groups at their first login.
    pub(super) async fn set_groups(&self, check: GroupCheck) -> Result<(), Status> {
        let record = self.record();
        let started = self.clock.now();
        let checks_settled = check == GroupCheck::AlsoSettled;
        if !record.groups.values().any(|groups| checks_settled || !groups.is_settled) {
            return Ok(());
        }

        let known = BTreeSet::from_iter(self.cluster.users().await?);
        let users = record.groups.iter().filter(|(user, _)| known.contains(*user));
        let (settled, due): (Vec<_>, Vec<_>) = users.partition(|(_, groups)| groups.is_settled);
        for (user, groups) in due {
            self.store_groups(user, &groups.names).await?;
        }
        if checks_settled {
            let swept = self.sweep.lock().await.next_members(settled);
            for (user, groups) in swept {
                self.remove_extra_groups(user, &groups.names).await?;
            }
        }

        self.change(|stored| {
            stored.groups.retain(|user, groups| {
                let is_unchanged = record.groups.get(user) == Some(&*groups);
                if is_unchanged && started.0 > groups.repeat_until_us {
                    groups.is_settled = true;
                }
                !groups.is_settled || started.0.saturating_sub(groups.repeat_until_us) < SESSION_US
            });
        })
        .await
    }

    /// A restore of the cluster's database brings back a user's token and earlier groups.
    async fn remove_extra_groups(&self, user: &str, names: &[String]) -> Result<(), Status> {
        let stored = self.stored_groups(user).await?.unwrap_or_default();
        if stored.iter().any(|name| !names.contains(name)) {
            warn!(user, "removing groups that the provider does not name");
            self.store_groups(user, names).await?;
        }
        Ok(())
    }

    async fn store_groups(&self, user: &str, names: &[String]) -> Result<(), Status> {
        self.cluster.set_groups(user, names.to_vec()).await?;
        let stored = self.stored_groups(user).await?;
        let is_equal =
            |stored: Vec<String>| BTreeSet::from_iter(&stored) == BTreeSet::from_iter(names);
        verify(stored.is_none_or(is_equal), "the groups")
    }

    /// None if pachd cannot tell.
    async fn stored_groups(&self, user: &str) -> Result<Option<Vec<String>>, Status> {
        match self.cluster.groups(user).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            stored => stored.map(Some),
        }
    }

    pub(super) async fn fetch_license(&self) -> Result<(), Status> {
        let record = self.record();
        let is_wanted = {
            let shared = self.shared.borrow();
            shared.wants_heartbeat && !shared.has_sent_heartbeat
        };
        if record.applied.license == record.received.license && !is_wanted {
            return Ok(());
        }

        match self.cluster.license().await?.map(|license| license.state()) {
            None => (),
            Some(State::None) => return Err(Status::unknown("pachd has no license server")),
            Some(_) => {
                self.send_heartbeat().await?;
                info!("pachd has asked its license server");
                self.observe().await;
            }
        }

        self.shared.send_modify(|shared| shared.has_sent_heartbeat = shared.wants_heartbeat);
        self.change(|stored| stored.applied.license = record.received.license).await
    }

    /// pachd refuses an issuer that it cannot reach, so a mistyped one changes nothing.
    pub(super) async fn follow_issuer(&self) -> Result<(), Status> {
        let Some(change) = self.shared.borrow().issuer_change.clone() else { return Ok(()) };
        let mut login = self.cluster.login_config().await?;
        if login.issuer != change.previous || login.localhost_issuer {
            return Ok(());
        }

        login.issuer.clone_from(&change.current);
        self.cluster.set_login_config(login).await?;
        info!(issuer = change.current, "the login has moved to Muster's new issuer");
        self.observe().await;
        Ok(())
    }

    /// pachd returns no error if its license server rejects it.
    async fn send_heartbeat(&self) -> Result<(), Status> {
        self.cluster.send_heartbeat().await?;

        let license = self.cluster.license().await?;
        if license.is_some_and(|license| license.state() == State::HeartbeatFailed) {
            return Err(Status::unknown(
                "the license server rejects the ID or the secret of pachd",
            ));
        }
        Ok(())
    }

    /// Stores new secrets, then gives them to Muster, and then to pachd. The confirmation, which ends
    /// the previous secrets, waits for the next round: requests with them may still be under way.
    pub(super) async fn rotate_secrets(&self) -> Result<(), Status> {
        let record = self.record();
        let rotation = record.received.rotation;
        let Some(clients) = &record.rotating_clients else { return Ok(()) };
        if record.applied.rotation == rotation {
            return Ok(());
        }

        let stored = record.new_secrets.clone().filter(|secrets| secrets.rotation == rotation);
        let mut secrets = match stored {
            Some(secrets) => secrets,
            None => self.generate_secrets(rotation, clients).await?,
        };
        if secrets.is_delivered {
            return self.confirm_rotation(&secrets, rotation).await;
        }

        self.deliver(secrets.clone()).await?;
        secrets.is_delivered = true;
        self.change(|stored| stored.new_secrets = Some(secrets)).await
    }

    async fn confirm_rotation(&self, secrets: &NewSecrets, rotation: u64) -> Result<(), Status> {
        // A heartbeat shows that pachd uses the new secret, and repairs the rejection of a late one.
        if !secrets.cluster_secret.is_empty() {
            self.send_heartbeat().await?;
        }

        self.change(|stored| {
            stored.applied.rotation = rotation;
            stored.new_secrets = None;
        })
        .await?;
        info!("secrets rotated");
        Ok(())
    }

    async fn generate_secrets(
        &self,
        rotation: u64,
        clients: &[String],
    ) -> Result<NewSecrets, Status> {
        let mut secrets = NewSecrets { rotation, ..NewSecrets::default() };
        if self.cluster.license().await?.is_some_and(|license| license.state() != State::None) {
            secrets.cluster_secret = entropy::url_secret();
        }
        let client_id = self.cluster.login_config().await?.client_id;
        if clients.contains(&client_id) {
            secrets.client_id = client_id;
            secrets.client_secret = entropy::client_secret();
        }
        self.change(|stored| stored.new_secrets = Some(secrets.clone())).await?;
        Ok(secrets)
    }

    async fn deliver(&self, secrets: NewSecrets) -> Result<(), Status> {
        let NewSecrets { rotation, cluster_secret, client_id, client_secret, .. } = secrets;
        let credentials = &self.credentials;
        let request = SubmitSecretsRequest {
            id: credentials.id.clone(),
            secret: credentials.secret.clone(),
            rotation,
            cluster_secret: cluster_secret.clone(),
            client_id: client_id.clone(),
            client_secret: client_secret.clone(),
        };
        // Muster's status code is dropped, because the report would blame pachd for it.
        let of_server = |status: Status| Status::unavailable(status.message());
        self.server.submit_secrets(request).await.map_err(of_server)?;

        if !cluster_secret.is_empty() {
            let id = credentials.id.clone();
            let license_server = credentials.address_for_pachd().to_owned();
            self.cluster
                .register(ActivateRequest { license_server, id, secret: cluster_secret })
                .await?;
        }

        let mut config = self.cluster.login_config().await?;
        if !client_id.is_empty() && config.client_id == client_id {
            config.client_secret.clone_from(&client_secret);
            self.cluster.set_login_config(config).await?;
            let stored = self.cluster.login_config().await?;
            verify(stored.client_secret == client_secret, "the secret of the client")?;
            // Muster must see the new secret before the previous one ends.
            self.observe().await;
        }
        Ok(())
    }
}
