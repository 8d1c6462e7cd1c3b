//! The definitions of all settings. Flags, environment variables and file keys are derived from
//! them.

use clap::{Arg, ArgAction, ArgMatches};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueKind {
    Single,
    /// Any number of values, separated by commas in flags and variables.
    List,
    /// A boolean. The flag without a value means `true`; `=false` overrides a variable or the file.
    Switch,
}

#[derive(Debug)]
pub(super) struct SettingDefinition {
    /// In kebab case, for `--name`, `MUSTER_NAME` and `name = …`.
    pub(super) name: &'static str,
    pub(super) kind: ValueKind,
    /// Empty if there is no default.
    pub(super) default: &'static str,
    pub(super) value_name: &'static str,
    /// One or two sentences for `--help` and the configuration reference.
    pub(super) help: &'static str,
    /// Masked in all output.
    pub(super) secret: bool,
}

const fn single(
    name: &'static str,
    value_name: &'static str,
    default: &'static str,
    help: &'static str,
) -> SettingDefinition {
    SettingDefinition { name, kind: ValueKind::Single, default, value_name, help, secret: false }
}

const fn list(
    name: &'static str,
    value_name: &'static str,
    help: &'static str,
) -> SettingDefinition {
    SettingDefinition { name, kind: ValueKind::List, default: "", value_name, help, secret: false }
}

const fn switch(name: &'static str, help: &'static str) -> SettingDefinition {
    SettingDefinition {
        name,
        kind: ValueKind::Switch,
        default: "false",
        value_name: "",
        help,
        secret: false,
    }
}

/// The default of a setting, or an empty string.
pub(super) fn default(name: &str) -> &'static str {
    SETTINGS.iter().find(|key| key.name == name).map_or("", |key| key.default)
}

/// All settings, in the order of `--print-config`.
pub(super) const SETTINGS: &[SettingDefinition] = &[
    single(
        "data",
        "DIR",
        "",
        "The replica stores its log, snapshots and identity in this folder. This setting is \
         required.",
    ),
    single(
        "name",
        "NAME",
        "",
        "The replica has this name in its group. It must be unique there and a valid DNS name. \
         [default: muster]",
    ),
    single("grpc-listen", "ADDRESS", "0.0.0.0:31650", "The gRPC API listens on this address."),
    single(
        "login-listen",
        "ADDRESS",
        "",
        "The server receives login callbacks from identity providers on this address. [default: \
         the host of grpc-listen with port 31657]",
    ),
    single(
        "identity-listen",
        "ADDRESS",
        "",
        "The built-in identity provider listens on this address. [default: the host of grpc-listen \
         with port 31658]",
    ),
    single(
        "ops-listen",
        "ADDRESS",
        "0.0.0.0:31656",
        "Health probes and metrics are served on this address, always over plain HTTP.",
    ),
    single(
        "peer-listen",
        "ADDRESS",
        "",
        "The replica accepts connections from other replicas on this address. [default: \
         0.0.0.0:31659 in a group or with peer-ca, otherwise 127.0.0.1:31659]",
    ),
    list(
        "initial-cluster",
        "NAME=HOST:PORT,…",
        "The group starts with these replicas, including this one; a single replica needs no list. \
         After the first start, the addresses are only used to find replicas that have moved.",
    ),
    single(
        "peer-address",
        "HOST:PORT",
        "",
        "Other replicas connect to this address, if it differs from the one in peer-listen.",
    ),
    single(
        "region",
        "NAME",
        "",
        "The replica runs in this region, such as eu. The name has the syntax of a Kubernetes label \
         value, and is the same as for the clusters of the region.",
    ),
    single(
        "zone",
        "NAME",
        "",
        "The replica runs in this failure domain of its region, such as an availability zone. \
         Replicas in the same zone are expected to fail together.",
    ),
    single(
        "role",
        "voter|observer",
        "voter",
        "A replica that joins as an observer is never promoted, and serves reads of the license \
         and the fleet from its own state.",
    ),
    single(
        "join",
        "ADDRESS",
        "",
        "A new replica joins an existing group through the API of a member at this address: \
         [grpc://|grpcs://]HOST:PORT. It is ignored after the first start.",
    ),
    single(
        "join-ca",
        "FILE",
        "",
        "These CA certificates (PEM) are trusted for the address in join or auto-join, instead of \
         those of the system.",
    ),
    single(
        "join-token-file",
        "FILE",
        "",
        "This file has the token that authorizes the replica to join. `muster replica token` \
         creates one.",
    ),
    SettingDefinition {
        name: "join-token",
        kind: ValueKind::Single,
        default: "",
        value_name: "TOKEN",
        help: "This token authorizes the replica to join. Prefer a file or an environment \
               variable, because other users can see flags.",
        secret: true,
    },
    single(
        "auto-join",
        "ADDRESS",
        "",
        "With an empty data folder, the replica joins the group whose API has this address, unless \
         it creates that group with those in initial-cluster. All replicas can have the same value.",
    ),
    single(
        "auto-join-token-file",
        "FILE",
        "",
        "This file has a secret that authorizes any number of replicas to join with auto-join. The \
         members of the group need it, too.",
    ),
    single(
        "promote-after",
        "DURATION",
        "10s",
        "An observer becomes a voter after it has kept up with the leader for this time.",
    ),
    single(
        "replace-after",
        "DURATION",
        "1m",
        "A replica that joins under the name of an existing one replaces it after that one has \
         been unreachable for this time. It must be longer than a restart.",
    ),
    single(
        "data-key-file",
        "FILE",
        "",
        "This file has the key that encrypts stored secrets, a text of at least 32 bytes. All \
         replicas must have the same key.",
    ),
    list(
        "previous-data-key-file",
        "FILE",
        "This file has a previous data key, which only decrypts. It is needed until all stored \
         secrets are encrypted with the current key.",
    ),
    single(
        "bootstrap-token-file",
        "FILE",
        "",
        "This file has the secret with which the initial replicas authenticate each other at the \
         first start.",
    ),
    SettingDefinition {
        name: "bootstrap-token",
        kind: ValueKind::Single,
        default: "",
        value_name: "TOKEN",
        help: "The initial replicas authenticate each other with this secret at the first start. \
               Prefer a file or an environment variable, because other users can see flags.",
        secret: true,
    },
    single(
        "peer-ca",
        "FILE",
        "",
        "The certificates of other replicas must be signed by one of these CA certificates (PEM).",
    ),
    single(
        "peer-cert",
        "FILE",
        "",
        "The replica uses this certificate (PEM) for connections with other replicas. It must have \
         the replica's name as a DNS name and be valid for servers and clients.",
    ),
    single("peer-key", "FILE", "", "This file has the private key (PEM) of peer-cert."),
    single(
        "tls-cert",
        "FILE",
        "",
        "The API, the login callbacks and the identity provider use this certificate chain (PEM). \
         Without it, they use plaintext.",
    ),
    single("tls-key", "FILE", "", "This file has the private key (PEM) of tls-cert."),
    switch(
        "plaintext-login",
        "The login callbacks and the identity provider use plaintext despite tls-cert, as in \
         Pachyderm, for example behind a proxy that terminates TLS.",
    ),
    single(
        "issuer-ca",
        "FILE",
        "",
        "These CA certificates (PEM) are trusted for identity providers and receivers of \
         notifications, in addition to those of the system.",
    ),
    single(
        "localhost-issuer",
        "URL",
        "",
        "The server connects to the issuer at this URL if the auth configuration sets \
         localhost_issuer. [default: this replica]",
    ),
    switch(
        "allow-mock-connectors",
        "This allows mock connectors, which do not authenticate users. They are only for tests.",
    ),
    single(
        "login-lifetime",
        "DURATION",
        "3m",
        "A user must finish a login within this time, which is at most 10m.",
    ),
    single(
        "session-duration",
        "DURATION",
        "720h",
        "A user stays logged in for this time. If it is not set, SESSION_DURATION_MINUTES is used.",
    ),
    switch("insecure", "This allows plaintext connections from other hosts."),
    list(
        "own-address",
        "ADDRESS",
        "Clients also reach this server at this address, which is then recognized as its own.",
    ),
    list(
        "license-public-key",
        "FILE",
        "Activation codes are accepted if their signature matches this public key (PEM).",
    ),
    switch("no-default-license-key", "Activation codes that Pachyderm signed are rejected."),
    single(
        "deployment-id",
        "ID",
        "",
        "The server reports this deployment ID to clients. The group stores it; if it was never \
         set, clients get the cluster ID.",
    ),
    single(
        "compat-version",
        "VERSION",
        "2.11.6",
        "The server reports this Pachyderm version to clients.",
    ),
    single(
        "tick",
        "DURATION",
        "100ms",
        "The Raft timers count in ticks of this duration, which is at most 10s.",
    ),
    single(
        "election-ticks",
        "COUNT",
        "10",
        "A follower starts an election after at least this many ticks without a leader. It must be \
         at least three times heartbeat-ticks. A group with long round trips uses longer timeouts.",
    ),
    single(
        "heartbeat-ticks",
        "COUNT",
        "2",
        "The leader sends heartbeats to its followers at this interval, in ticks.",
    ),
    single(
        "snapshot-entries",
        "COUNT",
        "10000",
        "The replica writes a snapshot after this many log entries. A large state waits until the \
         log has grown by half of the last snapshot's size.",
    ),
    single(
        "snapshot-bytes",
        "BYTES",
        "67108864",
        "The replica writes a snapshot after this many bytes of log entries.",
    ),
    single("audit-records", "COUNT", "50000", "The group keeps at most this many audit records."),
    single("audit-age", "DURATION", "400d", "The group deletes audit records after this time."),
    single(
        "audit-file",
        "FILE",
        "",
        "The replica also writes the audit log to this file, as JSON lines.",
    ),
    single("audit-file-bytes", "BYTES", "67108864", "The audit file is rotated at this size."),
    single(
        "audit-files",
        "COUNT",
        "10",
        "This many rotated audit files are kept, as FILE.1, FILE.2 and so on.",
    ),
    single(
        "backup-schedule",
        "CRON",
        "",
        "The leader writes a backup at these times, a cron expression in UTC such as `0 2 * * *`.",
    ),
    single(
        "backup-to",
        "DESTINATION",
        "",
        "Backups are stored in this folder, which all replicas share, or in `s3://BUCKET/PREFIX`. S3 \
         is configured by the `AWS_*` variables.",
    ),
    single("backup-keep", "COUNT", "30", "This many scheduled backups are kept; 0 keeps all."),
    single(
        "backup-max-age",
        "DURATION",
        "",
        "Scheduled backups that are older than this are deleted, except the newest one.",
    ),
    single("request-timeout", "DURATION", "30s", "A request fails if it takes longer than this."),
    single(
        "max-staleness",
        "DURATION",
        "10m",
        "Reads that accept a stale state fail if the state of the replica is older than this.",
    ),
    single(
        "connection-age",
        "DURATION",
        "10m",
        "The server asks clients to reconnect after about this time, so that they spread over the \
         replicas.",
    ),
    single("token-sweep", "DURATION", "10m", "Expired tokens are deleted at this interval."),
    switch("no-rate-limits", "This disables all rate limits."),
    list(
        "rate-limit",
        "NAME=COUNT/DURATION,…",
        "A limit allows COUNT events at once and refills evenly over DURATION; NAME=off disables \
         it. The names are heartbeat-secret, heartbeat-id, heartbeat-address, token, sign-in, \
         login, callback, open, health, principal and password.",
    ),
    list(
        "trusted-proxy",
        "NETWORK",
        "The server trusts x-forwarded-for from proxies in this network.",
    ),
    list(
        "unlimited-address",
        "NETWORK",
        "Clients in this network are exempt from rate limits and connection limits.",
    ),
    switch("limit-loopback", "The limits also apply to clients on the same host."),
    single(
        "own-heartbeat-interval",
        "DURATION",
        "1h",
        "The server sends heartbeats to its own license server at this interval.",
    ),
    single(
        "heartbeat-grace",
        "DURATION",
        "1m",
        "A cluster is never LATE before this time without a heartbeat, nor MISSING before 3 times, \
         nor LOST before 10 times of it.",
    ),
    single(
        "drain-delay",
        "DURATION",
        "5s",
        "After SIGTERM, a replica in a group reports that it is not ready but still serves for \
         this time, so that load balancers can remove it.",
    ),
    single(
        "drain-timeout",
        "DURATION",
        "20s",
        "After drain-delay, requests in progress may take at most this time.",
    ),
    single(
        "log-format",
        "text|json",
        "text",
        "Log messages are written to standard error in this format.",
    ),
    single(
        "log-level",
        "FILTER",
        "info",
        "The least severe level to log: error, warn, info, debug or trace. It can be set for each \
         module, as in `info,muster::api=debug`.",
    ),
];

#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The values of each setting, in the order given.
    pub(super) given: Vec<(&'static str, Vec<String>)>,
    pub(super) file: Option<String>,
    pub check_config: bool,
    pub print_config: bool,
}

impl Flags {
    /// Creates flags from pairs of name and value. Unknown names are ignored.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Flags {
        let mut flags = Flags::default();
        for (name, value) in pairs {
            if let Some(key) = SETTINGS.iter().find(|key| key.name == name) {
                match flags.given.iter_mut().find(|(given, _)| *given == key.name) {
                    Some((_, values)) => values.push(value.to_owned()),
                    None => flags.given.push((key.name, vec![value.to_owned()])),
                }
            }
        }
        flags
    }
}

impl clap::FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Flags, clap::Error> {
        let mut flags = Flags {
            file: matches.get_one::<String>("config").cloned(),
            check_config: matches.get_flag("check-config"),
            print_config: matches.get_flag("print-config"),
            ..Flags::default()
        };
        for key in SETTINGS {
            let values: Vec<String> =
                matches.get_many::<String>(key.name).unwrap_or_default().cloned().collect();
            if !values.is_empty() {
                flags.given.push((key.name, values));
            }
        }
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Flags::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for Flags {
    fn augment_args(command: clap::Command) -> clap::Command {
        let command = SETTINGS.iter().fold(command, |command, key| command.arg(argument(key)));
        command
            .arg(
                Arg::new("config")
                    .long("config")
                    .value_name("FILE")
                    .help("Settings are read from this TOML file."),
            )
            .arg(
                Arg::new("check-config")
                    .long("check-config")
                    .action(ArgAction::SetTrue)
                    .help("Validate the configuration and exit."),
            )
            .arg(
                Arg::new("print-config")
                    .long("print-config")
                    .action(ArgAction::SetTrue)
                    .help("Print every setting with its source and exit. Secrets are masked."),
            )
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Flags::augment_args(command)
    }
}

fn argument(key: &'static SettingDefinition) -> Arg {
    let argument = Arg::new(key.name).long(key.name);
    let help = if key.default.is_empty() || key.kind == ValueKind::Switch {
        key.help.to_owned()
    } else {
        format!("{} [default: {}]", key.help, key.default)
    };
    let argument = argument.help(help);
    match key.kind {
        ValueKind::Single => argument.value_name(key.value_name).action(ArgAction::Set),
        ValueKind::List => {
            argument.value_name(key.value_name).action(ArgAction::Append).value_delimiter(',')
        }
        ValueKind::Switch => argument
            .action(ArgAction::Set)
            .value_name("true|false")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
    }
}
