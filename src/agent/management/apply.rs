//! Applies the record to the cluster. Each step can be interrupted anywhere, and is then repeated.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::enterprise_v2::ActivateRequest;
use muster_proto::muster::v1::{DriftKind, SubmitSecretsRequest};
use tonic::{Code, Status};
use tracing::info;

use super::policies::{Grant, Origin, Step, Tracked};
use super::record::NewSecrets;
use super::{Binding, Manager};
use crate::agent::AgentCredentials;
use crate::agent::pachd::limit_text;
use crate::secrets::entropy;

/// Bytes of the detail of a drift that the server stores.
const DETAIL_BYTES_MAX: usize = 256;

/// Parts of the errors with which pachd refuses a change of roles, all without a status code.
const REFUSALS: [(&str, DriftKind); 5] = [
    ("no role binding exists for", DriftKind::MissingProject),
    // Before 2.5, there are no projects.
    ("unknown resource type", DriftKind::MissingProject),
    ("unknown role", DriftKind::Refused),
    ("subject has", DriftKind::Refused),
    ("cannot modify cluster role bindings", DriftKind::Refused),
];

impl Manager {
    pub(super) async fn revoke_tokens(&self) -> Result<(), Status> {
        let (record, started) = (self.record(), self.clock.now());
        let due = record.locks.due();
        if !due.is_empty() {
            for subject in due.subjects(self.cluster.users().await?) {
                self.cluster.revoke_tokens(&subject).await?;
            }
        }
        self.change(|it| {
            it.locks.revoked(&due, started);
            it.applied.locks = record.received.locks;
        })
        .await
    }

    /// Users whom the cluster does not know get their groups at their first login.
    pub(super) async fn set_groups(&self) -> Result<(), Status> {
        let record = self.record();
        if record.groups.is_empty() {
            return Ok(());
        }
        let known = BTreeSet::from_iter(self.cluster.users().await?);
        for (user, groups) in record.groups.iter().filter(|(user, _)| known.contains(*user)) {
            self.cluster.set_groups(user, groups.clone()).await?;
        }
        self.change(|it| it.groups.retain(|user, groups| record.groups.get(user) != Some(&*groups)))
            .await
    }

    pub(super) async fn bind_roles(&self) -> Result<(), Status> {
        let record = self.record();
        // Needs an administrator, so that a useless token is reported before a lock depends on it.
        self.cluster.login_config().await?;
        let mut bindings = BTreeMap::<String, Binding>::new();
        let mut result = Ok(());
        for grant in record.policies.grants() {
            if !bindings.contains_key(&grant.project) {
                bindings.insert(grant.project.clone(), self.cluster.binding(&grant.project).await?);
            }
            let tracked = self.record().policies.get(&grant);
            let mut settled = tracked.clone();
            if let Some(Step::Settle(origin)) =
                bindings.get(&grant.project).map(|binding| tracked.step(&grant, binding))
            {
                settled.settle(origin, self.clock.now());
                if settled == tracked {
                    continue;
                }
            }
            match self.reconcile(&grant).await {
                // An error of pachd that concerns one role must not hold up the others.
                Err(status) if status.code() == Code::Unknown => result = Err(status),
                other => other?,
            }
        }
        result?;
        self.change(|it| it.applied.policies = record.received.policies).await
    }

    /// pachd can only replace all roles of a principal, so they are read again just before.
    async fn reconcile(&self, grant: &Grant) -> Result<(), Status> {
        let Grant { project, principal, role } = grant;
        let binding = self.cluster.binding(project).await?;
        let (tracked, now) = (self.record().policies.get(grant), self.clock.now());
        let mut roles = binding.get(principal).cloned().unwrap_or_default();
        let is_added = match tracked.step(grant, &binding) {
            Step::Settle(origin) => return self.track(grant, |it| it.settle(origin, now)).await,
            Step::Keep => {
                let detail = "the cluster would have no other administrator".to_owned();
                return self.track(grant, |it| it.drifted(DriftKind::Kept, detail, now)).await;
            }
            Step::Add => {
                self.track(grant, |it| it.origin = Some(Origin::Claimed)).await?;
                roles.insert(role.clone());
                true
            }
            Step::Remove => {
                roles.remove(role);
                false
            }
        };
        if let Err(status) = self.cluster.set_roles(project, principal, Vec::from_iter(roles)).await
        {
            let refusal = REFUSALS.iter().find(|(text, _)| status.message().contains(text));
            let Some(&(_, kind)) = refusal else { return Err(status) };
            let refused = |it: &mut Tracked| {
                // If the role appears later, someone else has bound it.
                it.origin.take_if(|_| is_added);
                it.drifted(kind, limit_text(status.message(), DETAIL_BYTES_MAX), now);
            };
            return self.track(grant, refused).await;
        }
        let is_repair = is_added && matches!(tracked.origin, Some(Origin::Bound | Origin::Found));
        if is_added {
            info!(project, principal, role, is_repair, "role bound");
        } else {
            info!(project, principal, role, "role removed");
        }
        self.track(grant, |it| {
            it.settle(is_added.then_some(Origin::Bound), now);
            if is_repair {
                it.drifted(DriftKind::Repaired, String::new(), now);
            }
        })
        .await
    }

    async fn track(&self, grant: &Grant, change: impl FnOnce(&mut Tracked)) -> Result<(), Status> {
        self.change(|record| record.policies.change(grant, change)).await
    }

    pub(super) async fn fetch_license(&self) -> Result<(), Status> {
        let record = self.record();
        if record.applied.license == record.received.license {
            return Ok(());
        }
        if self.cluster.is_registered().await? {
            self.cluster.send_heartbeat().await?;
            info!("pachd has fetched the license");
        }
        self.change(|it| it.applied.license = record.received.license).await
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
        let stored = record.new_secrets.clone().filter(|it| it.rotation == rotation);
        let mut secrets = match stored {
            Some(secrets) => secrets,
            None => self.generate_secrets(rotation, clients).await?,
        };
        if secrets.is_delivered {
            info!("secrets rotated");
            return self
                .change(|it| (it.applied.rotation, it.new_secrets) = (rotation, None))
                .await;
        }
        self.deliver(secrets.clone()).await?;
        secrets.is_delivered = true;
        self.change(|it| it.new_secrets = Some(secrets)).await
    }

    async fn generate_secrets(
        &self,
        rotation: u64,
        clients: &[String],
    ) -> Result<NewSecrets, Status> {
        let mut secrets = NewSecrets { rotation, ..NewSecrets::default() };
        if self.cluster.is_registered().await? {
            secrets.cluster_secret = entropy::url_secret();
        }
        let client_id = self.cluster.login_config().await?.client_id;
        if clients.contains(&client_id) {
            (secrets.client_id, secrets.client_secret) = (client_id, entropy::client_secret());
        }
        self.change(|it| it.new_secrets = Some(secrets.clone())).await?;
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
        // Without its code, which would be taken for one of pachd.
        let of_server = |status: Status| Status::unavailable(status.message());
        self.server.submit_secrets(request).await.map_err(of_server)?;
        if !cluster_secret.is_empty() {
            let AgentCredentials { id, server, license_server, .. } = credentials.clone();
            let license_server = if license_server.is_empty() { server } else { license_server };
            self.cluster
                .register(ActivateRequest { license_server, id, secret: cluster_secret })
                .await?;
        }
        let mut config = self.cluster.login_config().await?;
        if !client_id.is_empty() && config.client_id == client_id {
            config.client_secret = client_secret;
            self.cluster.set_login_config(config).await?;
        }
        Ok(())
    }
}
