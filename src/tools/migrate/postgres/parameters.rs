//! libpq's connection parameters, from the connection string and the environment. Each one is
//! supported, or refused by its name.
//!
//! The password comes from the first of: the connection string, the service file,
//! `--postgres-password-file`, `PGPASSWORD`, and the password file.

use std::collections::BTreeMap;
use std::path::Path;

use tokio_postgres::Config;

use self::Support::{Driver, Ignored, Only, Own};
use super::{SettingError, connection_string, service_file};

#[derive(Clone, Copy)]
enum Support {
    /// The driver implements it.
    Driver,
    /// Muster implements it.
    Own,
    /// It changes neither the data that is read nor the protection of the connection.
    Ignored,
    /// All other values are refused.
    Only(&'static [&'static str]),
}

const NONE: Support = Only(&[]);
const TLS_VERSIONS: [&str; 4] = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
const SSL_MODES: [&str; 6] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

/// The parameters of PostgreSQL 18, each with its variable if it has one.
const PARAMETERS: &[(&str, &str, Support)] = &[
    ("host", "PGHOST", Driver),
    ("hostaddr", "PGHOSTADDR", Driver),
    ("port", "PGPORT", Driver),
    ("dbname", "PGDATABASE", Own),
    ("user", "PGUSER", Own),
    ("password", "PGPASSWORD", Own),
    ("passfile", "PGPASSFILE", Own),
    ("service", "PGSERVICE", Own),
    ("options", "PGOPTIONS", Driver),
    ("application_name", "PGAPPNAME", Driver),
    ("fallback_application_name", "", Own),
    ("client_encoding", "PGCLIENTENCODING", Ignored),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Driver),
    ("tcp_user_timeout", "", Driver),
    ("keepalives", "", Driver),
    ("keepalives_idle", "", Driver),
    ("keepalives_interval", "", Driver),
    ("keepalives_count", "", Driver),
    ("keepalives_retries", "", Driver),
    ("target_session_attrs", "PGTARGETSESSIONATTRS", Driver),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Driver),
    ("replication", "", Only(&["0", "false", "off", "no"])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Only(&["3.0"])),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Only(&["3.0", "3.2", "latest"])),
    ("sslmode", "PGSSLMODE", Only(&SSL_MODES)),
    ("requiressl", "PGREQUIRESSL", Only(&["0", "1"])),
    ("sslnegotiation", "PGSSLNEGOTIATION", Driver),
    ("sslrootcert", "PGSSLROOTCERT", Own),
    ("sslcrl", "PGSSLCRL", Own),
    ("sslcrldir", "PGSSLCRLDIR", NONE),
    ("sslcert", "PGSSLCERT", Own),
    ("sslkey", "PGSSLKEY", Own),
    ("sslpassword", "", NONE),
    ("sslcertmode", "PGSSLCERTMODE", Only(&["disable", "allow"])),
    ("sslsni", "PGSSLSNI", Only(&["0", "1"])),
    ("sslcompression", "PGSSLCOMPRESSION", Ignored),
    ("sslkeylogfile", "", NONE),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Only(&TLS_VERSIONS)),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Only(&["TLSv1.2", "TLSv1.3"])),
    ("channel_binding", "PGCHANNELBINDING", Driver),
    ("require_auth", "PGREQUIREAUTH", NONE),
    ("requirepeer", "PGREQUIREPEER", NONE),
    ("gssencmode", "PGGSSENCMODE", Only(&["disable", "prefer"])),
    ("gssdelegation", "PGGSSDELEGATION", Ignored),
    ("gsslib", "PGGSSLIB", Ignored),
    ("krbsrvname", "PGKRBSRVNAME", Ignored),
    ("scram_client_key", "", NONE),
    ("scram_server_key", "", NONE),
    ("oauth_issuer", "", NONE),
    ("oauth_client_id", "", NONE),
    ("oauth_client_secret", "", NONE),
    ("oauth_scope", "", NONE),
];

pub(super) fn is_parameter(name: &str) -> bool {
    PARAMETERS.iter().any(|(known, ..)| *known == name)
}

/// No `Debug`: it may be a password.
pub(super) struct Parameter {
    /// Where the user has set it: the name of the option or of the variable.
    pub(super) source: &'static str,
    pub(super) is_variable: bool,
    pub(super) bytes: Vec<u8>,
}

impl Parameter {
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.bytes).unwrap_or_default()
    }

    pub(super) fn error(&self, problem: impl std::fmt::Display) -> SettingError {
        SettingError(format!("{} {problem}", self.source))
    }
}

pub(super) struct Parameters(BTreeMap<&'static str, Parameter>);

impl Parameters {
    /// The connection string overrides the service, which overrides the variables. Empty values mean
    /// the default.
    pub(super) fn read(
        connection: &str,
        variables: &BTreeMap<String, Vec<u8>>,
        home: Option<&Path>,
    ) -> Result<Parameters, SettingError> {
        let mut options = connection_string::parse(connection)?;
        let service = options.get("service").or_else(|| variables.get("PGSERVICE"));
        if let Some(service) = service.filter(|name| !name.is_empty()) {
            let defaults = service_file::read(service, variables, home)?;
            options = defaults.into_iter().chain(options).collect();
        }

        let mut all = BTreeMap::new();
        for &(name, variable, support) in PARAMETERS {
            let parameter = match (options.remove(name), variables.get(variable)) {
                (Some(bytes), _) => Parameter { source: name, is_variable: false, bytes },
                (None, Some(bytes)) => {
                    Parameter { source: variable, is_variable: true, bytes: bytes.clone() }
                }
                (None, None) => continue,
            };
            if parameter.bytes.is_empty() {
                continue;
            }
            check_value(name, support, &parameter)?;
            all.insert(name, parameter);
        }
        Ok(Parameters(all))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Parameter> {
        self.0.get(name)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name).map(Parameter::text)
    }

    /// The configuration with the parameters that the driver implements.
    pub(super) fn driver_config(&self) -> Result<Config, SettingError> {
        // TLS needs a name.
        let host = self.get("host").or_else(|| self.get("hostaddr"));
        let host = host.ok_or_else(|| {
            SettingError("there is no host: name one in --postgres or in PGHOST".to_owned())
        })?;
        let others = PARAMETERS.iter().filter(|it| matches!(it.2, Driver) && it.0 != "host");
        let others = others.filter_map(|(name, ..)| Some(driver_pair(name, self.get(name)?)));
        let pairs: String = others.chain([driver_pair("host", host)]).collect();
        pairs.parse().map_err(|_| SettingError("the connection string is not valid".to_owned()))
    }
}

fn check_value(name: &str, support: Support, parameter: &Parameter) -> Result<(), SettingError> {
    if name != "password" && parameter.text().is_empty() {
        return Err(parameter.error("is not UTF-8"));
    }
    match support {
        Only([]) => Err(parameter.error("is not supported: remove it")),
        Only(values) if !values.contains(&parameter.text()) => {
            let values = values.join(", ");
            Err(parameter.error(format!("supports only these values: {values}")))
        }
        Driver if driver_pair(name, parameter).parse::<Config>().is_err() => {
            Err(parameter.error("has an invalid or unsupported value"))
        }
        Driver | Own | Ignored | Only(_) => Ok(()),
    }
}

fn driver_pair(name: &str, parameter: &Parameter) -> String {
    let name = if name == "keepalives_count" { "keepalives_retries" } else { name };
    // The driver tells primary and standby servers apart only by whether they can write.
    let value = match (name, parameter.text()) {
        ("target_session_attrs", "primary") => "read-write",
        ("target_session_attrs", "standby") => "read-only",
        ("target_session_attrs", "prefer-standby") => "any",
        (_, value) => value,
    };
    format!("{name}='{}' ", value.replace('\\', r"\\").replace('\'', r"\'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(connection: &str, variable: &str, value: &str) -> Result<Parameters, SettingError> {
        Parameters::read(connection, &[(variable.to_owned(), value.into())].into(), None)
    }

    #[test]
    fn the_connection_string_overrides_the_variables() {
        let port = |connection| {
            let parameters = read(connection, "PGPORT", "7").unwrap();
            parameters.driver_config().unwrap().get_ports().to_vec()
        };
        assert_eq!(port("postgres://h"), [7]);
        assert_eq!(port("postgres://h:8"), [8]);
        assert_eq!(port("postgres://a:8,b"), [8, 5432]);
        assert!(read("service=''", "PGSERVICE", "a").is_ok());
    }

    #[test]
    fn unsupported_values_are_refused_by_name_and_not_shown() {
        let free = ["host", "options", "application_name"];
        for (name, variable, support) in PARAMETERS {
            if matches!(support, Own | Ignored) || free.contains(name) {
                continue;
            }
            let error = read(&format!("{name}=hush"), "PGOTHER", "").err().unwrap().0;
            assert!(error.starts_with(&format!("{name} ")) && !error.contains("hush"), "{error}");
            if !variable.is_empty() {
                let error = read("", variable, "hush").err().unwrap().0;
                assert!(error.starts_with(variable) && !error.contains("hush"), "{error}");
            }
        }
    }
}
