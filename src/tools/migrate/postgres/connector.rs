//! Connects to PostgreSQL as libpq does.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use muster_state::secret::without_line_break;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::parameters::Parameters;
use super::tls::Tls;
use super::{PostgresError, SettingError, password_file};

/// For connecting and authenticating, unless `connect_timeout` is set.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The default user and database.
const PACHYDERM: &str = "pachyderm";

/// No `Debug`: it has a password.
pub(crate) struct PostgresOptions {
    /// A URL or `key=value` pairs.
    pub connection: String,
    /// libpq's environment variables.
    pub variables: BTreeMap<String, Vec<u8>>,
    /// Has libpq's default files.
    pub home: Option<PathBuf>,
    /// Used if `connection` has none.
    pub password: Option<String>,
    /// PEM. With it, TLS is required and the certificate is verified.
    pub ca_certificates: Option<String>,
}

/// No `Debug`: it has a password.
pub(crate) struct Connector {
    config: Config,
    tls: Tls,
    /// The second one is tried if the first is wrong.
    passwords: Vec<Vec<u8>>,
    /// Empty if there are `passwords`.
    password_file: String,
    pub warnings: Vec<String>,
}

impl Connector {
    /// Checks all settings and reads their files, without connecting.
    pub(crate) fn new(options: &PostgresOptions) -> Result<Connector, SettingError> {
        let home = options.home.as_deref();
        let parameters = Parameters::read(&options.connection, &options.variables, home)?;
        let mut config = parameters.driver_config()?;
        config.user(parameters.text("user").unwrap_or(PACHYDERM));
        config.dbname(parameters.text("dbname").unwrap_or(PACHYDERM));
        if config.get_application_name().is_none() {
            let name = parameters.text("fallback_application_name");
            config.application_name(name.unwrap_or("muster migrate"));
        }
        let tls = Tls::new(&parameters, options.ca_certificates.as_deref(), home)?;

        let passwords = given_passwords(&parameters, options);
        let mut warnings = Vec::new();
        let password_file = if passwords.is_empty() {
            password_file::read(&parameters, home, &mut warnings)?
        } else {
            String::new()
        };
        Ok(Connector { config, tls, passwords, password_file, warnings })
    }

    /// The database of the settings.
    pub(super) fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or(PACHYDERM)
    }

    pub(super) async fn connect(&self, database: &str) -> Result<Client, PostgresError> {
        let mut config = self.config.clone();
        config.dbname(database);
        let file_password =
            password_file::find(&self.password_file, &config)?.map(String::into_bytes);
        let mut passwords = self.passwords.iter().chain(&file_password);
        if let Some(password) = passwords.next() {
            config.password(password);
        }
        let mut modes = self.tls.modes.iter();
        if let Some(mode) = modes.next() {
            config.ssl_mode(*mode);
        }

        let limit = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        let mut rejection = None;
        loop {
            let tls = MakeRustlsConnect::new(self.tls.config.clone());
            let connected = tokio::time::timeout(limit, config.connect(tls)).await;
            let error = match connected.map_err(|_| PostgresError::Timeout(database.to_owned()))? {
                Ok((client, connection)) => {
                    // Ends when the client is dropped. The queries report its errors.
                    tokio::spawn(connection);
                    return Ok(client);
                }
                Err(error) => error,
            };

            let is_password_wrong = error.code() == Some(&SqlState::INVALID_PASSWORD);
            let is_rejected = error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
            if is_password_wrong && let Some(password) = passwords.next() {
                config.password(password);
            } else if is_rejected && let Some(mode) = modes.next() {
                config.ssl_mode(*mode);
                rejection = Some(error);
            } else {
                // If both modes are rejected, the reason of the preferred one helps more.
                let source = if is_rejected { rejection.unwrap_or(error) } else { error };
                return Err(PostgresError::Connect { database: database.to_owned(), source });
            }
        }
    }
}

/// The passwords to try. The connection string takes precedence over `options.password`, which
/// takes precedence over the variable.
fn given_passwords(parameters: &Parameters, options: &PostgresOptions) -> Vec<Vec<u8>> {
    let mut passwords = match (parameters.get("password"), &options.password) {
        (Some(given), _) if !given.is_variable => vec![given.bytes.clone()],
        (_, Some(file_password)) => vec![file_password.clone().into_bytes()],
        // The database may have been created from a variable with the same line break.
        (Some(variable), None) => {
            vec![without_line_break(variable.text()).into(), variable.bytes.clone()]
        }
        (None, None) => Vec::new(),
    };
    passwords.retain(|password| !password.is_empty());
    passwords.dedup();
    passwords
}
