//! Reads the two databases of Pachyderm's enterprise server, each in one read-only
//! transaction.

mod connection_string;
mod connector;
mod parameters;
mod password_file;
mod service_file;
mod tls;

use muster_base::runtime::clock;
use muster_cluster::types::Timestamp;
use muster_pachyderm::auth_v2::{Groups, OidcConfig, RoleBinding, TokenInfo};
use muster_pachyderm::enterprise_v2::EnterpriseConfig;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_pachyderm::license_v2::AddClusterRequest;
use prost::Message;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};

pub(crate) use self::connector::{Connector, PostgresOptions};
use super::server_data::ServerData;

/// This migration of the schema moved the last data of an enterprise server out of etcd.
const SCHEMA_VERSION_MIN: i64 = 22;
/// The key of the role binding of the server itself.
const CLUSTER_BINDING: &str = "CLUSTER:";
const DAMAGED: &str = "its row in the database is damaged";

/// An invalid or unsupported setting. The text names it, and never contains its value.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SettingError(String);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PostgresError {
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error("cannot connect to the database {database}")]
    Connect { database: String, source: tokio_postgres::Error },
    #[error("the database {0} does not respond")]
    Timeout(String),
    #[error("its schema has version {0}, and at least {SCHEMA_VERSION_MIN} is needed")]
    OldSchema(i64),
    /// A table or column is missing.
    #[error("the database {database} does not have the expected schema: {what}")]
    OtherSchema { database: String, what: String },
    #[error("the user may not read the database {database}: {what}")]
    Denied { database: String, what: String },
    #[error(transparent)]
    Query(#[from] tokio_postgres::Error),
}

pub(crate) async fn read(
    connector: &Connector,
    dex_database: &str,
) -> Result<ServerData, PostgresError> {
    let mut data = ServerData::default();
    let pachyderm = Database::open(connector, connector.database()).await?;
    check_schema_version(&pachyderm).await?;

    read_licensing(&pachyderm, &mut data).await?;
    if data.deployment_id.is_empty() {
        data.omit(
            "deployment ID",
            "it is not stored in the databases: start the replicas with the server's CLUSTER_DEPLOYMENT_ID",
        );
    }
    read_auth(&pachyderm, &mut data).await?;
    read_provider_settings(&pachyderm, &mut data).await?;

    let dex = Database::open(connector, dex_database).await?;
    read_clients(&dex, &mut data).await?;
    read_connectors(&dex, &mut data).await?;
    Ok(data)
}

async fn check_schema_version(pachyderm: &Database) -> Result<(), PostgresError> {
    let versions = pachyderm.query("SELECT coalesce(max(id), 0)::bigint FROM public.migrations");
    let version: i64 = versions.await?.first().map_or(Ok(0), |row| row.try_get(0))?;
    if version < SCHEMA_VERSION_MIN {
        return Err(PostgresError::OldSchema(version));
    }
    Ok(())
}

struct Database {
    name: String,
    client: Client,
}

impl Database {
    async fn open(connector: &Connector, name: &str) -> Result<Self, PostgresError> {
        let client = connector.connect(name).await?;
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
                     SET LOCAL statement_timeout = '5min'";
        client.batch_execute(begin).await?;
        Ok(Database { name: name.to_owned(), client })
    }

    async fn query(&self, sql: &str) -> Result<Vec<Row>, PostgresError> {
        self.client.query(sql, &[]).await.map_err(|error| {
            let Some(cause) = error.as_db_error() else { return error.into() };
            let database = self.name.clone();
            let what = cause.message().to_owned();
            if [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN].contains(cause.code()) {
                PostgresError::OtherSchema { database, what }
            } else if *cause.code() == SqlState::INSUFFICIENT_PRIVILEGE {
                PostgresError::Denied { database, what }
            } else {
                error.into()
            }
        })
    }

    /// The keys and messages of one of Pachyderm's collections. A damaged message is `None`, and an
    /// omission in `data`.
    async fn collection<M: Message + Default>(
        &self,
        table: &str,
        data: &mut ServerData,
    ) -> Result<Vec<(String, Option<M>)>, PostgresError> {
        let mut all = Vec::new();
        for row in self.query(&format!("SELECT key, proto FROM {table} ORDER BY key")).await? {
            let key = text(&row, "key")?;
            let message = M::decode(bytes(&row, "proto")?).ok();
            if message.is_none() {
                data.skip(format!("{key} in {table}"), DAMAGED);
            }
            all.push((key, message));
        }
        Ok(all)
    }

    /// The message of a collection that has at most one.
    async fn single<M: Message + Default>(
        &self,
        table: &str,
        data: &mut ServerData,
    ) -> Result<Option<M>, PostgresError> {
        Ok(self.collection(table, data).await?.pop().and_then(|(_, message)| message))
    }
}

/// NULL is empty.
fn bytes<'a>(row: &'a Row, column: &str) -> Result<&'a [u8], PostgresError> {
    Ok(row.try_get::<_, Option<&[u8]>>(column)?.unwrap_or_default())
}

/// NULL is the empty text.
fn text(row: &Row, column: &str) -> Result<String, PostgresError> {
    Ok(row.try_get::<_, Option<String>>(column)?.unwrap_or_default())
}

async fn read_licensing(database: &Database, data: &mut ServerData) -> Result<(), PostgresError> {
    data.license = database.single("collections.license", data).await?;

    let sql = "SELECT id, address, secret, user_address, cluster_deployment_id, \
               is_enterprise_server IS TRUE AS is_server FROM license.clusters ORDER BY id";
    for row in database.query(sql).await? {
        data.clusters.push(AddClusterRequest {
            id: text(&row, "id")?,
            address: text(&row, "address")?,
            secret: text(&row, "secret")?,
            user_address: text(&row, "user_address")?,
            cluster_deployment_id: text(&row, "cluster_deployment_id")?,
            enterprise_server: row.try_get("is_server")?,
        });
    }

    let config: Option<EnterpriseConfig> =
        database.single("collections.enterpriseconfig", data).await?;
    let Some(config) = config else { return Ok(()) };
    match data.clusters.iter().find(|it| it.id == config.id && it.secret == config.secret) {
        Some(registration) => {
            data.deployment_id.clone_from(&registration.cluster_deployment_id);
            data.own_id = Some(config.id);
        }
        None => data.omit(
            format!("registration with {}", config.license_server),
            "the group is its own license server",
        ),
    }
    Ok(())
}

async fn read_auth(database: &Database, data: &mut ServerData) -> Result<(), PostgresError> {
    read_role_bindings(database, data).await?;
    read_tokens(database, data).await?;
    for (principal, member) in database.collection::<Groups>("collections.members", data).await? {
        data.groups.insert(principal, member.unwrap_or_default().groups.into_keys().collect());
    }
    let login: Option<OidcConfig> = database.single("collections.auth_config", data).await?;
    data.login = login.filter(|login| !login.issuer.is_empty());
    Ok(())
}

async fn read_role_bindings(
    database: &Database,
    data: &mut ServerData,
) -> Result<(), PostgresError> {
    for (resource, binding) in
        database.collection::<RoleBinding>("collections.role_bindings", data).await?
    {
        if resource == CLUSTER_BINDING {
            // Auth stays on if the binding is damaged. Only root has a role then.
            data.roles = Some(binding.unwrap_or_default());
        } else {
            data.omit(format!("roles on {resource}"), "Muster has no projects and repos");
        }
    }
    Ok(())
}

async fn read_tokens(database: &Database, data: &mut ServerData) -> Result<(), PostgresError> {
    // The column has no time zone, and Pachyderm writes UTC.
    let sql = "SELECT token_hash, subject, CASE WHEN expiration = '-infinity' THEN 0 \
               WHEN isfinite(expiration) THEN (extract(epoch FROM expiration) * 1000000)::bigint \
               END AS micros \
               FROM auth.auth_tokens ORDER BY subject, token_hash";
    for row in database.query(sql).await? {
        let micros: Option<i64> = row.try_get("micros")?;
        let time = |micros| clock::to_message(Timestamp(u64::try_from(micros).unwrap_or(0)));
        data.tokens.push(TokenInfo {
            subject: text(&row, "subject")?,
            expiration: micros.map(time),
            hashed_token: text(&row, "token_hash")?,
        });
    }
    Ok(())
}

async fn read_provider_settings(
    database: &Database,
    data: &mut ServerData,
) -> Result<(), PostgresError> {
    let sql = "SELECT issuer, id_token_expiry, rotation_token_expiry FROM identity.config \
               WHERE issuer <> ''";
    if let Some(row) = database.query(sql).await?.first() {
        data.provider = Some(IdentityServerConfig {
            issuer: text(row, "issuer")?,
            id_token_expiry: text(row, "id_token_expiry")?,
            rotation_token_expiry: text(row, "rotation_token_expiry")?,
        });
    }
    Ok(())
}

async fn read_clients(dex: &Database, data: &mut ServerData) -> Result<(), PostgresError> {
    let sql = "SELECT id, name, secret, redirect_uris, trusted_peers, public IS TRUE AS public \
               FROM public.client ORDER BY id";
    for row in dex.query(sql).await? {
        let id = text(&row, "id")?;
        let redirect_uris = list(bytes(&row, "redirect_uris")?);
        let trusted_peers = list(bytes(&row, "trusted_peers")?);
        let Some((redirect_uris, trusted_peers)) = redirect_uris.zip(trusted_peers) else {
            data.skip(format!("OIDC client {id}"), DAMAGED);
            continue;
        };

        let name = text(&row, "name")?;
        let secret = text(&row, "secret")?;
        let client = OidcClient { id, redirect_uris, trusted_peers, name, secret };
        if row.try_get::<_, bool>("public")? || client.secret.is_empty() {
            data.skip(
                format!("OIDC client {}", client.id),
                "it is public: create it again in Muster",
            );
        } else {
            data.clients.push(client);
        }
    }
    Ok(())
}

/// A list in JSON; `None` if it is damaged.
fn list(json: &[u8]) -> Option<Vec<String>> {
    if json.is_empty() {
        return Some(Vec::new());
    }
    serde_json::from_slice::<Option<Vec<String>>>(json).ok().map(Option::unwrap_or_default)
}

async fn read_connectors(dex: &Database, data: &mut ServerData) -> Result<(), PostgresError> {
    let sql = "SELECT id, type, name, resource_version, config FROM public.connector ORDER BY id";
    for row in dex.query(sql).await? {
        let id = text(&row, "id")?;
        let Ok(config) = str::from_utf8(bytes(&row, "config")?) else {
            data.skip(format!("connector {id}"), DAMAGED);
            continue;
        };
        data.connectors.push(IdpConnector {
            id,
            name: text(&row, "name")?,
            r#type: text(&row, "type")?,
            config_version: text(&row, "resource_version")?.parse().unwrap_or(0),
            json_config: config.to_owned(),
            config: None,
        });
    }
    for row in dex.query("SELECT email FROM public.password ORDER BY email").await? {
        let what = format!("password of {}", text(&row, "email")?);
        data.skip(what, "Muster stores no passwords: use a connector");
    }
    Ok(())
}
