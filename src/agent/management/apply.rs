//! Applies the record to the cluster. Each step can be interrupted anywhere, and is then repeated.
//!
//! After a lock or a change of groups, the user can still sign in with an earlier ID token. So each
//! round applies the change again until those tokens have expired. The user's groups are then
//! *settled*. From there on, the *sweep* checks only a few such users in each round.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::secrets::entropy;
use muster_pachyderm::enterprise_v2::{ActivateRequest, State};
use muster_text::case;
use muster_types::v1::SubmitSecretsRequest;
use tonic::{Code, Status};
use tracing::{info, warn};

use super::record::NewSecrets;
use super::{ManagementRecord, Manager, Task};

/// The default lifetime of a user's token in pachd. Settled groups are checked for this long.
/// After that, the user must sign in again, which replaces the groups.
const PACHD_TOKEN_LIFETIME_US: u64 = 30 * 24 * 3600 * 1_000_000;

/// Whose groups a round looks at.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupCheck {
    /// The round sets the groups that have changed recently.
    RecentChanges,
    /// The round also checks some of the users whose groups are settled.
    AlsoSettled,
}

/// Fails if reading back a change has shown that pachd did not store it.
pub(super) fn require_stored(is_stored: bool, what: &str) -> Result<(), Status> {
    if is_stored { Ok(()) } else { Err(Status::unknown(format!("pachd has not stored {what}"))) }
}

impl Manager {
    /// Revokes the tokens of locked users. Stops early when further locks arrive, so that the next
    /// round can begin with them.
    pub(super) async fn revoke_tokens(&self) -> Result<(), Status> {
        let record = self.record();
        let started = self.clock.now();
        let due = record.locks.due();
        let cluster_users =
            if record.locks.have_all_ended() { Vec::new() } else { self.cluster.users().await? };
        let revocations = due.revocations(&cluster_users);

        let mut revoked_users = Vec::new();
        for (user, names) in &revocations {
            for name in names {
                self.cluster.revoke_tokens(name).await?;
            }
            revoked_users.push(*user);
            if self.record().received.locks != record.received.locks {
                break;
            }
        }

        self.change(|stored| {
            stored.locks.mark_revoked(&due.only(&revoked_users), started);
            if revoked_users.len() == revocations.len() {
                stored.applied.locks = record.received.locks;
            }
        })
        .await?;
        self.sweep(&record, &cluster_users).await
    }

    /// Revokes the tokens of the next users with an older lock. Such a user has a token only if the
    /// database of the cluster was restored, or if the cluster has another way to sign in.
    async fn sweep(
        &self,
        record: &ManagementRecord,
        cluster_users: &[String],
    ) -> Result<(), Status> {
        let mut sweep = self.sweep.lock().await;
        for name in sweep.start_round(&record.locks, cluster_users) {
            if self.record().received.locks != record.received.locks {
                break;
            }
            let had_token = self.cluster.revoke_tokens(&name).await?;
            if had_token {
                warn!(user = name, "revoked a token of a locked user");
            }
            sweep.mark_revoked(name, had_token);
        }

        let outcome = match sweep.user_with_token() {
            Some(user) => Err(Status::unknown(format!("{user} had a token again"))),
            None => Ok(()),
        };
        self.note_result(Task::Sweep, &outcome);
        Ok(())
    }

    /// Sets the groups of the users whom the cluster knows. All others get their groups at their
    /// first login.
    pub(super) async fn set_groups(&self, check: GroupCheck) -> Result<(), Status> {
        let record = self.record();
        let started = self.clock.now();
        let checks_settled = check == GroupCheck::AlsoSettled;
        let has_work =
            record.groups.values().any(|groups| checks_settled || !groups.is_settled(started));
        if !has_work {
            return Ok(());
        }

        // A token from before the enrollment may have the user's name in another case.
        let by_folded_name: BTreeMap<_, _> =
            record.groups.iter().map(|(user, groups)| (case::fold(user), groups)).collect();
        let cluster_users = BTreeSet::from_iter(self.cluster.users().await?);
        let users = cluster_users.iter().filter_map(|user| {
            let of_other_spelling = || by_folded_name.get(&case::fold(user)).copied();
            Some((user, record.groups.get(user).or_else(of_other_spelling)?))
        });

        let (settled, due): (Vec<_>, Vec<_>) =
            users.partition(|(_, groups)| groups.is_settled(started));
        for (user, groups) in due {
            // For pachd, another spelling is another user, who must not gain a group.
            if groups.only_removes || !record.groups.contains_key(user) {
                self.remove_extra_groups(user, &groups.names).await?;
            } else {
                self.set_groups_at_pachd(user, &groups.names).await?;
            }
        }
        if checks_settled {
            let swept = self.sweep.lock().await.next_group_checks(settled);
            for (user, groups) in swept {
                self.remove_extra_groups(user, &groups.names).await?;
            }
        }

        self.change(|stored| {
            for (user, groups) in &mut stored.groups {
                // Groups that have arrived during this round are not applied yet.
                let is_unchanged = record.groups.get(user) == Some(&*groups);
                if is_unchanged && started.0 > groups.repeat_until_us {
                    groups.only_removes = true;
                }
            }

            stored.groups.retain(|_, groups| {
                let may_have_old_token =
                    started.0.saturating_sub(groups.repeat_until_us) < PACHD_TOKEN_LIFETIME_US;
                !groups.only_removes || may_have_old_token
            });
        })
        .await
    }

    /// Removes the user from all groups except `names`. A restore of the cluster's database brings back a
    /// user's token and earlier groups.
    async fn remove_extra_groups(&self, user: &str, names: &[String]) -> Result<(), Status> {
        let Some(stored) = self.groups_at_pachd(user).await? else {
            // The groups of the last login are the best knowledge that is left.
            return self.set_groups_at_pachd(user, names).await;
        };
        let (kept, removed): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|name| names.contains(name));
        if !removed.is_empty() {
            info!(
                user,
                ?removed,
                "removing group memberships that the identity provider does not report"
            );
            self.set_groups_at_pachd(user, &kept).await?;
        }
        Ok(())
    }

    async fn set_groups_at_pachd(&self, user: &str, names: &[String]) -> Result<(), Status> {
        self.cluster.set_groups(user, names.to_vec()).await?;
        let stored = self.groups_at_pachd(user).await?;
        let is_equal =
            |stored: Vec<String>| BTreeSet::from_iter(&stored) == BTreeSet::from_iter(names);
        require_stored(stored.is_none_or(is_equal), "the groups")
    }

    /// The user's groups at pachd; `None` if this pachd does not implement the request.
    async fn groups_at_pachd(&self, user: &str) -> Result<Option<Vec<String>>, Status> {
        match self.cluster.groups(user).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            stored => stored.map(Some),
        }
    }

    /// Makes pachd send a heartbeat, if the license has changed or Muster asks for one.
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
            // From 2.12 on, pachd needs no license.
            None => (),
            Some(State::None) => return Err(Status::unknown("pachd has no license server")),
            Some(_) => {
                self.send_heartbeat().await?;
                info!("pachd sent a heartbeat to its license server");
                self.observe().await;
            }
        }

        self.shared.send_modify(|shared| shared.has_sent_heartbeat = shared.wants_heartbeat);
        self.change(|stored| stored.applied.license = record.received.license).await
    }

    /// Moves the login of the cluster to Muster's new issuer. pachd refuses an issuer that it
    /// cannot reach, so a mistyped one changes nothing.
    pub(super) async fn follow_issuer(&self) -> Result<(), Status> {
        let Some(change) = self.shared.borrow().issuer_change.clone() else { return Ok(()) };
        let mut login = self.cluster.login_config().await?;
        // With `localhost_issuer`, pachd asks its own identity provider, whatever the issuer is.
        if login.issuer != change.previous || login.localhost_issuer {
            return Ok(());
        }

        login.issuer.clone_from(&change.current);
        self.cluster.set_login_config(login).await?;
        info!(issuer = change.current, "the cluster's login now uses Muster's new issuer");
        self.observe().await;
        Ok(())
    }

    /// Makes pachd send a heartbeat. pachd returns no error if the heartbeat is rejected, so only
    /// its license state shows the result.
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

        let mut secrets = match &record.new_secrets {
            Some(stored) if stored.rotation == rotation => stored.clone(),
            _ => self.generate_secrets(rotation, clients).await?,
        };
        if secrets.is_delivered {
            return self.confirm_rotation(&secrets, rotation).await;
        }

        self.deliver(secrets.clone()).await?;
        secrets.is_delivered = true;
        self.change(|stored| stored.new_secrets = Some(secrets)).await
    }

    /// Marks the rotation as applied, so that the next report confirms it to Muster.
    async fn confirm_rotation(&self, secrets: &NewSecrets, rotation: u64) -> Result<(), Status> {
        // A heartbeat shows that pachd uses the new secret. It also enables pachd again if a late
        // heartbeat with the previous secret was rejected.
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

    /// Generates and stores a cluster secret if pachd has a license server, and a client secret if
    /// its login uses one of the `clients` that are linked to the cluster.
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

    /// Gives the new secrets first to Muster, and then to pachd.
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
        let without_code = |status: Status| Status::unavailable(status.message());
        self.server.submit_secrets(request).await.map_err(without_code)?;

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
            require_stored(stored.client_secret == client_secret, "the secret of the client")?;
            // The observation has a digest of the client secret. Muster must see that pachd has the
            // new secret before the previous one ends.
            self.observe().await;
        }
        Ok(())
    }
}
