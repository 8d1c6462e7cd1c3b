//! libpq's password file, with lines of `host:port:database:user:password`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::SettingError;
use super::parameters::Parameters;

const DEFAULT_PORT: u16 = 5432;
/// The file mode bits for the group and for other users.
const SHARED: u32 = 0o077;

/// The text of the file; empty if there is none. As with libpq, a file to which other users have
/// access is not used; that adds a warning.
pub(super) fn read(
    parameters: &Parameters,
    home: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<String, SettingError> {
    let (source, path) = match (parameters.get("passfile"), home.map(|it| it.join(".pgpass"))) {
        (Some(given), _) => (given.source, given.text().into()),
        (None, Some(default)) if default.exists() => ("~/.pgpass", default),
        (None, _) => return Ok(String::new()),
    };
    let text = muster_text::read(&path)
        .map_err(|error| SettingError(format!("{source} cannot be read: {error}")))?;
    if fs::metadata(&path).is_ok_and(|it| it.permissions().mode() & SHARED != 0) {
        warnings.push(format!("{source} is not used, as other users have access: chmod 600 it"));
        return Ok(String::new());
    }
    Ok(text)
}

/// The password of the first line for the hosts, database and user of `config`.
pub(super) fn find(text: &str, config: &Config) -> Result<Option<String>, SettingError> {
    let ports = config.get_ports();
    let host_password = |(number, host): (usize, &Host)| {
        let port = ports.get(number).or(ports.first()).unwrap_or(&DEFAULT_PORT).to_string();
        let hosts = match host {
            Host::Tcp(name) => vec![name.as_str()],
            Host::Unix(folder) => vec!["localhost", folder.to_str().unwrap_or_default()],
        };
        let database = config.get_dbname()?;
        let user = config.get_user()?;
        let wanted: [&[&str]; 4] = [&hosts, &[&port], &[database], &[user]];
        text.lines().filter(|line| !line.starts_with('#')).find_map(|line| password(line, wanted))
    };

    let mut found: BTreeSet<_> = config.get_hosts().iter().enumerate().map(host_password).collect();
    if found.len() > 1 {
        let problem = "the password file does not have the same password for all hosts: specify a single \
             host";
        return Err(SettingError(problem.to_owned()));
    }
    Ok(found.pop_first().flatten())
}

fn password(line: &str, wanted: [&[&str]; 4]) -> Option<String> {
    let mut chars = line.chars();
    for accepted in wanted {
        let is_any = chars.as_str().starts_with("*:");
        let value = field(&mut chars);
        if !is_any && !accepted.contains(&value.as_str()) {
            return None;
        }
    }

    let password = field(&mut chars);
    if password.is_empty() { None } else { Some(password) }
}

fn field(chars: &mut std::str::Chars<'_>) -> String {
    let mut value = String::new();
    while let Some(c) = chars.next().filter(|c| *c != ':') {
        value.push(if c == '\\' { chars.next().unwrap_or(c) } else { c });
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_has_the_password() {
        let text = "#a:*:*:*:comment\na:7:*:*:port\r\na:5432:d:u:one\\:\\\\:rest\n\
                    \\:\\:1:*:*:u:six\nlocalhost:*:*:*:socket\n*:*:dex:*:any\n";
        let found = |config: &str| find(text, &format!("{config} user=u").parse().unwrap());
        for (config, expected) in [
            ("host=a dbname=d", Some("one:\\")),
            ("host=a port=7 dbname=d", Some("port")),
            ("host=::1 dbname=d", Some("six")),
            ("host=/tmp dbname=d", Some("socket")),
            ("host=a,b dbname=dex", Some("any")),
            ("host=b dbname=d", None),
            ("host=#a dbname=d", None),
        ] {
            assert_eq!(found(config).unwrap().as_deref(), expected, "{config}");
        }
        found("host=a,b dbname=d").unwrap_err();
    }
}
