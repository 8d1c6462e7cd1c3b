//! What plans need to know besides their own entry. Each fact is requested at most once.

use std::collections::{BTreeMap, BTreeSet};

use muster_pachyderm::auth_v2::{
    GetConfigurationRequest, GetGroupsRequest, OidcConfig, WhoAmIRequest,
};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use tokio::sync::OnceCell;
use tonic::Status;

use super::{Cluster, Kind as _, RoleBinding};
use crate::apply::document::Document;
use crate::client::connect::Server;

pub(in crate::apply) struct Context<'a> {
    pub(in crate::apply) server: &'a Server,
    pub(in crate::apply) prunes: bool,
    /// Whether names that are evidently mistakes get their roles.
    pub(super) forces: bool,
    document: &'a Document,
    caller: OnceCell<Caller>,
    login: OnceCell<OidcConfig>,
    cluster_clients: OnceCell<BTreeMap<String, String>>,
}

pub(super) struct Caller {
    pub(super) name: String,
    /// All whose roles the caller has: itself, its groups and `allClusterUsers`.
    pub(super) principals: BTreeSet<String>,
    pub(super) roles: BTreeSet<String>,
    /// The roles that it has after all changes of the files.
    pub(super) remaining_roles: BTreeSet<String>,
}

impl<'a> Context<'a> {
    pub(in crate::apply) fn new(
        server: &'a Server,
        document: &'a Document,
        prunes: bool,
        forces: bool,
    ) -> Self {
        Context {
            server,
            prunes,
            forces,
            document,
            caller: OnceCell::new(),
            login: OnceCell::new(),
            cluster_clients: OnceCell::new(),
        }
    }

    pub(super) async fn caller(&self) -> Result<&Caller, Status> {
        self.caller.get_or_try_init(|| Box::pin(self.fetch_caller())).await
    }

    async fn fetch_caller(&self) -> Result<Caller, Status> {
        let server = self.server;
        let name = server.call(server.auth().who_am_i(WhoAmIRequest {})).await?.username;
        let groups = server.call(server.auth().get_groups(GetGroupsRequest {})).await?.groups;
        let groups = groups.into_iter().filter(|group| group.starts_with(GROUP_PREFIX));
        let principals: BTreeSet<String> =
            groups.chain([name.clone(), ALL_CLUSTER_USERS.to_owned()]).collect();

        let stored = RoleBinding::list(server).await?;
        let remaining = principals.iter().filter_map(|principal| {
            let given =
                self.document.role_bindings.as_ref().and_then(|section| section.0.get(principal));
            match given {
                Some((binding, _)) => Some(binding),
                None if self.prunes => None,
                None => stored.get(principal),
            }
        });
        let remaining_roles = remaining.flat_map(|binding| binding.0.clone()).collect();

        let bindings = principals.iter().filter_map(|principal| stored.get(principal));
        let roles = bindings.flat_map(|binding| binding.0.clone()).collect();
        Ok(Caller { name, principals, roles, remaining_roles })
    }

    /// How users log in to the server itself.
    pub(super) async fn login(&self) -> Result<&OidcConfig, Status> {
        let fetch = || async {
            let mut auth = self.server.auth();
            let call = auth.get_configuration(GetConfigurationRequest {});
            Box::pin(self.server.call(call))
                .await
                .map(|response| response.configuration.unwrap_or_default())
        };
        self.login.get_or_try_init(fetch).await
    }

    /// The ID of a cluster that uses this client.
    pub(super) async fn cluster_of(&self, client: &str) -> Result<Option<&String>, Status> {
        let fetch = || async {
            let clusters = Box::pin(Cluster::list(self.server)).await?;
            let pairs = clusters.into_iter().flat_map(|(id, cluster)| {
                let linked = cluster.management.unwrap_or_default().clients;
                linked
                    .into_iter()
                    .chain([cluster.client_id])
                    .map(move |client| (client, id.clone()))
            });
            Ok::<_, Status>(pairs.collect::<BTreeMap<_, _>>())
        };
        Ok(self.cluster_clients.get_or_try_init(fetch).await?.get(client))
    }
}
