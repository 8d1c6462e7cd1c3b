//! The definitions of all settings. Flags, environment variables and file keys are derived from
//! them.

use std::fmt;

use clap::{Arg, ArgAction, ArgMatches};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueKind {
    Single,
    /// Any number of values, separated by commas in flags and variables.
    List,
    /// A boolean. The flag without a value means `true`; `=false` overrides a variable or the file.
    Switch,
}

/// One of the constants of this module. It is displayed as its name.
pub(super) type Setting = &'static SettingDefinition;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SettingDefinition {
    /// In kebab case, for `--name`, `MUSTER_NAME` and `name = …`.
    pub(super) name: &'static str,
    pub(super) kind: ValueKind,
    /// Empty if there is no default.
    pub(super) default: &'static str,
    pub(super) value_name: &'static str,
    /// A noun phrase and at most two sentences, for `--help` and the configuration reference.
    pub(super) help: &'static str,
    /// Masked in all output.
    pub(super) secret: bool,
}

impl fmt::Display for SettingDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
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

/// Defines a constant for each setting, and the list of all.
macro_rules! settings {
    ($($name:ident = $definition:expr,)+) => {
        $(pub(super) const $name: Setting = &$definition;)+

        /// All settings, in the order of `--print-config`.
        pub(super) const SETTINGS: &[Setting] = &[$($name),+];
    };
}

settings! {
    DATA = single("data", "DIR", "", "Directory for the replica's log, snapshots and identity. Required."),
    NAME = single(
        "name",
        "NAME",
        "",
        "Name of the replica, which must be unique in its group and a valid DNS name. [default: \
         muster]",
    ),
    GRPC_LISTEN = single("grpc-listen", "ADDRESS", "0.0.0.0:31650", "Listen address of the gRPC API."),
    LOGIN_LISTEN = single(
        "login-listen",
        "ADDRESS",
        "",
        "Listen address of the console, the JSON API and the login callbacks of identity \
         providers. [default: the host of grpc-listen with port 31657]",
    ),
    IDENTITY_LISTEN = single(
        "identity-listen",
        "ADDRESS",
        "",
        "Listen address of the built-in identity provider. [default: the host of grpc-listen with \
         port 31658]",
    ),
    SHARED_LISTEN = single(
        "shared-listen",
        "ADDRESS",
        "",
        "Additional listen address that serves the gRPC API, the console, the JSON API, the login \
         callbacks and the identity provider together.",
    ),
    OPS_LISTEN = single(
        "ops-listen",
        "ADDRESS",
        "",
        "Listen address for health probes and metrics, always plain HTTP. [default: the host of \
         grpc-listen with port 31656]",
    ),
    PEER_LISTEN = single(
        "peer-listen",
        "ADDRESS",
        "",
        "Listen address for connections from other replicas. [default: 0.0.0.0:31659 in a group \
         or with peer-ca, otherwise 127.0.0.1:31659]",
    ),
    INITIAL_CLUSTER = list(
        "initial-cluster",
        "NAME=HOST:PORT,…",
        "Replicas with which the group starts, including this one; a single replica needs no \
         list. After the first start, the addresses are only used to find replicas that have \
         moved.",
    ),
    PEER_ADDRESS = single(
        "peer-address",
        "HOST:PORT",
        "",
        "Address at which other replicas reach this one, if it differs from peer-listen.",
    ),
    REGION = single(
        "region",
        "NAME",
        "",
        "Region of the replica, such as eu. It must be a valid Kubernetes label value. Use the same \
         name as for the clusters in that region.",
    ),
    ZONE = single(
        "zone",
        "NAME",
        "",
        "Failure domain within the region, such as an availability zone. Replicas in the same \
         zone are expected to fail together.",
    ),
    NODE = single(
        "node",
        "NAME",
        "",
        "Machine or Kubernetes node of this replica, so that `muster status` can report voters that \
         would fail together. Default: the host of its peer address, unless that is a loopback address.",
    ),
    ROLE = single(
        "role",
        "voter|observer",
        "voter",
        "Role of a replica that joins. An observer is never promoted, and serves reads of the \
         license and the fleet from its own state.",
    ),
    JOIN = single(
        "join",
        "ADDRESS",
        "",
        "API address of a member of the group to join: [grpc://|grpcs://]HOST:PORT. Ignored after \
         the first start.",
    ),
    JOIN_CA = single(
        "join-ca",
        "FILE",
        "",
        "CA certificates (PEM) to trust for the address in join or auto-join, instead of those of \
         the system.",
    ),
    JOIN_TOKEN_FILE = single(
        "join-token-file",
        "FILE",
        "",
        "File with the token that authorizes the replica to join. `muster replica token` creates \
         one.",
    ),
    JOIN_TOKEN = SettingDefinition {
        name: "join-token",
        kind: ValueKind::Single,
        default: "",
        value_name: "TOKEN",
        help: "Token that authorizes the replica to join. Prefer a file or an environment \
               variable, because other users can see flags.",
        secret: true,
    },
    AUTO_JOIN = single(
        "auto-join",
        "ADDRESS",
        "",
        "API address of the group that a replica with an empty data directory joins, unless it \
         creates that group with those in initial-cluster. All replicas can have the same value.",
    ),
    AUTO_JOIN_TOKEN_FILE = single(
        "auto-join-token-file",
        "FILE",
        "",
        "File with a secret that authorizes any number of replicas to join with auto-join. The \
         members of the group need it, too.",
    ),
    POD_UID = single(
        "pod-uid",
        "ID",
        "",
        "UID of the Kubernetes pod. With auto-join, a new pod that finds the data of a removed \
         replica renames that directory to `DIR.removed`, and joins again.",
    ),
    POD_REVISION = single(
        "pod-revision",
        "TEXT",
        "",
        "Identifies the template of the Kubernetes pod, so that the check before an upgrade knows \
         which pods it restarts. The Helm chart sets it.",
    ),
    AGENT_IMAGE = single(
        "agent-image",
        "IMAGE",
        "",
        "Container image that `muster cluster enroll` and the console give to agents. The Helm chart sets it.",
    ),
    FINALIZE_AFTER = single(
        "finalize-after",
        "DURATION",
        "72h",
        "How long an upgrade can be rolled back. When all replicas have run the new release for this \
         time, a healthy group finalizes the upgrade. With 0s, it does so at once, even if it is degraded.",
    ),
    DEFER_FINALIZATION = switch(
        "defer-finalization",
        "Manual finalization of upgrades. While any replica has this setting, the group keeps its \
         feature level, and can be rolled back, until you run `muster upgrade finalize`.",
    ),
    PROMOTE_AFTER = single(
        "promote-after",
        "DURATION",
        "10s",
        "Time for which a learner must keep up with the leader before it becomes a voter.",
    ),
    REPLACE_AFTER = single(
        "replace-after",
        "DURATION",
        "1m",
        "Time for which a member must be unreachable before a new replica with the same name \
         replaces it. It must be longer than a restart.",
    ),
    DATA_KEY_FILE = single(
        "data-key-file",
        "FILE",
        "",
        "File with the key that encrypts stored secrets, a text of at least 32 bytes. All \
         replicas must have the same key.",
    ),
    PREVIOUS_DATA_KEY_FILE = list(
        "previous-data-key-file",
        "FILE",
        "File with a previous data key, which only decrypts. It is needed until all stored \
         secrets are encrypted with the current key.",
    ),
    BOOTSTRAP_TOKEN_FILE = single(
        "bootstrap-token-file",
        "FILE",
        "",
        "File with the secret with which the initial replicas authenticate each other at the \
         first start.",
    ),
    BOOTSTRAP_TOKEN = SettingDefinition {
        name: "bootstrap-token",
        kind: ValueKind::Single,
        default: "",
        value_name: "TOKEN",
        help: "Secret with which the initial replicas authenticate each other at the first start. \
               Prefer a file or an environment variable, because other users can see flags.",
        secret: true,
    },
    PEER_CA = single(
        "peer-ca",
        "FILE",
        "",
        "CA certificates (PEM), one of which must have signed the certificate of each other \
         replica.",
    ),
    PEER_CERT = single(
        "peer-cert",
        "FILE",
        "",
        "Certificate (PEM) for connections with other replicas. It must have the replica's name \
         as a DNS name and be valid for servers and clients.",
    ),
    PEER_KEY = single("peer-key", "FILE", "", "Private key (PEM) of peer-cert."),
    TLS_CERT = single(
        "tls-cert",
        "FILE",
        "",
        "Certificate chain (PEM) of the APIs, the console, the login callbacks and the identity \
         provider. Without it, they use plaintext.",
    ),
    TLS_KEY = single("tls-key", "FILE", "", "Private key (PEM) of tls-cert."),
    SHARED_TLS_CERT = single(
        "shared-tls-cert",
        "FILE",
        "",
        "Certificate chain (PEM) of shared-listen, which uses plaintext without it. With it, \
         plaintext requests are redirected to HTTPS.",
    ),
    SHARED_TLS_KEY = single("shared-tls-key", "FILE", "", "Private key (PEM) of shared-tls-cert."),
    PLAINTEXT_LOGIN = switch(
        "plaintext-login",
        "Plaintext for the console, the JSON API, the login callbacks and the identity provider \
         despite tls-cert, as in Pachyderm, for example behind a proxy that terminates TLS.",
    ),
    ISSUER_CA = single(
        "issuer-ca",
        "FILE",
        "",
        "CA certificates (PEM) to trust for identity providers, receivers and back-channel logouts, in \
         addition to those of the system.",
    ),
    LOCALHOST_ISSUER = single(
        "localhost-issuer",
        "URL",
        "",
        "URL at which the server reaches the issuer if the auth configuration sets \
         localhost_issuer. [default: this replica]",
    ),
    VARIABLE_FILE = list(
        "variable-file",
        "NAME=PATH",
        "File with the value of one of Pachyderm's secret variables, such as `LICENSE_KEY`. A change \
         of the file applies without a restart.",
    ),
    SETUP_FILE = single(
        "setup-file",
        "FILE",
        "",
        "TOML file with Pachyderm's variables, such as `LICENSE_KEY`, as `muster init` writes it. \
         They apply only to a new group, and commands can change them later.",
    ),
    SETUP_ROLES = single(
        "setup-roles",
        "YAML",
        "",
        "The first roles of a new group, such as `{'group:platform': [clusterAdmin]}`. Commands can \
         change them later.",
    ),
    SETUP_CONNECTORS_FILE = single(
        "setup-connectors-file",
        "FILE",
        "",
        "YAML file with the first connectors of a new group, which waits until they are valid. \
         Commands can change them later.",
    ),
    NEW_ISSUER = single(
        "new-issuer",
        "URL",
        "",
        "New issuer URL that `IDP_CONFIG` is allowed to set while clusters still use the previous \
         one. Agents then switch their clusters to the new issuer.",
    ),
    NOTIFY_ROOT_TOKEN = switch(
        "notify-root-token",
        "Whether to alert when the root token is used or replaced. This opens one warning \
         incident, which is resolved after 15 minutes without further use.",
    ),
    ALLOW_MOCK_CONNECTORS = switch(
        "allow-mock-connectors",
        "Whether to allow mock connectors, which do not authenticate users. Only for tests.",
    ),
    CONNECTOR_CHECK_INTERVAL = single(
        "connector-check-interval",
        "DURATION",
        "1m",
        "Interval at which this replica checks the identity provider of each connector; 0s turns \
         the checks off.",
    ),
    SSO_LIFETIME = single(
        "sso-lifetime",
        "DURATION",
        "8h",
        "Lifetime of a single sign-on session, during which a browser can open other applications \
         without signing in again. At most 30d; 0s turns single sign-on off.",
    ),
    BRAND_NAME = single("brand-name", "TEXT", "", "Name of the company on the sign-in pages."),
    BRAND_LOGO = single(
        "brand-logo",
        "FILE",
        "",
        "Logo on the sign-in pages: a PNG, JPEG, WebP or SVG image of at most 64 KiB.",
    ),
    BRAND_COLOR = single("brand-color", "COLOR", "", "Color of the sign-in pages' buttons, such as #1a56db."),
    BRAND_HELP_URL = single("brand-help-url", "URL", "", "Address of a help link on the sign-in pages."),
    LOGIN_LIFETIME = single(
        "login-lifetime",
        "DURATION",
        "3m",
        "Time limit for a user to finish a login, at most 10m.",
    ),
    SESSION_DURATION = single(
        "session-duration",
        "DURATION",
        "720h",
        "Time for which a user stays logged in. If it is not set, SESSION_DURATION_MINUTES is \
         used. Without either, it is 12h for users whom Muster follows neither through LDAP nor through SCIM.",
    ),
    NO_CONSOLE = switch("no-console", "Whether to disable the web console at /console of login-listen."),
    CONSOLE_URL = single(
        "console-url",
        "URL",
        "",
        "Address at which browsers reach login-listen, such as `https://muster.example`. \
         Notifications link to it, and the console accepts requests from it.",
    ),
    NO_JSON_API = switch("no-json-api", "Whether to disable the JSON API at /api of login-listen."),
    INSECURE = switch("insecure", "Whether other hosts may connect in plaintext, and use the server before auth is active."),
    OWN_ADDRESS = list(
        "own-address",
        "ADDRESS",
        "Additional address at which clients reach this server, and which it recognizes as its \
         own.",
    ),
    LICENSE_PUBLIC_KEY = list(
        "license-public-key",
        "FILE",
        "Public key (PEM) of a license authority whose activation codes are accepted.",
    ),
    NO_DEFAULT_LICENSE_KEY = switch("no-default-license-key", "Whether to reject activation codes that Pachyderm signed."),
    DEPLOYMENT_ID = single(
        "deployment-id",
        "ID",
        "",
        "Deployment ID reported to clients. The group stores it; if it was never set, clients get \
         the cluster ID.",
    ),
    COMPAT_VERSION = single("compat-version", "VERSION", "2.11.6", "Pachyderm version reported to clients."),
    TICK = single("tick", "DURATION", "100ms", "Unit of the Raft timers, at most 10s."),
    ELECTION_TICKS = single(
        "election-ticks",
        "COUNT",
        "10",
        "Minimum number of ticks without a leader before a follower starts an election; at least \
         three times heartbeat-ticks. A group with long round trips uses longer timeouts.",
    ),
    HEARTBEAT_TICKS = single(
        "heartbeat-ticks",
        "COUNT",
        "2",
        "Ticks between two heartbeats of the leader to its followers.",
    ),
    SNAPSHOT_ENTRIES = single(
        "snapshot-entries",
        "COUNT",
        "10000",
        "Number of log entries after which the replica writes a snapshot. If the state is large, \
         the snapshot is delayed until the log has grown by half of the last snapshot's size.",
    ),
    SNAPSHOT_BYTES = single(
        "snapshot-bytes",
        "BYTES",
        "67108864",
        "Bytes of log entries after which the replica writes a snapshot.",
    ),
    AUDIT_RECORDS = single("audit-records", "COUNT", "1000000", "Maximum number of audit records in the group."),
    AUDIT_AGE = single("audit-age", "DURATION", "400d", "Age at which the group deletes an audit record; at least 1d."),
    AUDIT_FILE = single(
        "audit-file",
        "FILE",
        "",
        "File to which the replica also writes the audit log, as JSON lines.",
    ),
    AUDIT_FILE_BYTES = single("audit-file-bytes", "BYTES", "67108864", "Size at which the audit file is rotated."),
    AUDIT_FILES = single(
        "audit-files",
        "COUNT",
        "10",
        "Number of rotated audit files to keep, as FILE.1, FILE.2 and so on.",
    ),
    BACKUP_SCHEDULE = single(
        "backup-schedule",
"CRON",
"@hourly",
        "Times at which the leader writes a backup: a cron expression such as `0 2 * * *`, or an \
         interval such as `@every 6h`. Times are in UTC, unless the value starts with a time zone \
         such as `CRON_TZ=Europe/Berlin`.",
    ),
    BACKUP_TO = single(
        "backup-to",
        "DESTINATION",
        "",
        "Destination of backups, which turns them on: an existing directory that all replicas share, `s3://BUCKET/PREFIX`, \
         `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. The `AWS_*`, `GOOGLE_*` or `AZURE_*` \
         variables configure the access.",
    ),
    BACKUP_KEEP = single(
        "backup-keep",
"COUNT",
"48",
        "Number of the newest scheduled backups to keep; 0 keeps all.",
    ),
    BACKUP_MAX_AGE = single(
        "backup-max-age",
        "DURATION",
        "",
        "Age at which a scheduled backup is deleted, unless it is the newest one or is kept as a \
         daily or weekly backup.",
    ),
    BACKUP_KEEP_DAILY = single(
        "backup-keep-daily",
"COUNT",
"14",
        "Number of days whose last backup is kept in addition, whatever its age. Only days with a \
         backup count.",
    ),
    BACKUP_KEEP_WEEKLY = single(
        "backup-keep-weekly",
"COUNT",
"8",
        "Number of weeks, from Monday to Sunday, whose last backup is kept in addition, whatever \
         its age. Only weeks with a backup count.",
    ),
    BACKUP_KEY_FILE = list(
        "backup-key-file",
        "FILE",
        "File with a key for the encryption of whole backups, a line of at least 32 bytes. If you \
         give several keys, the first encrypts, and all of them decrypt.",
    ),
    RESTORE = single(
        "restore",
        "latest|NAME|FILE|none",
        "",
        "Backup or snapshot file from which a new group is created if the data directory is empty and no group \
         exists. With none, the group starts empty although there are backups.",
    ),
    RESTORE_FROM = single(
        "restore-from",
        "LOCATION",
        "",
        "Directory or bucket with the backup to restore, in the form of backup-to. [default: \
         backup-to]",
    ),
    DROP_TOKENS = switch(
        "drop-tokens",
        "Whether a restore deletes the tokens of robots and for enrollment. Otherwise they work again \
         after `muster restore confirm`.",
    ),
    RESET_CLOCK = switch(
        "reset-clock",
        "Whether a restore sets the group's time to this machine's clock, after a wrong clock moved it \
         ahead. Expired audit records are not restored.",
    ),
    LOST_DATA_KEY = switch(
        "lost-data-key",
        "Whether a restore continues although the data key does not decrypt the backup's secrets. The \
         license and those secrets must then be set again.",
    ),
    DRILL = switch(
        "drill",
        "Whether this is a restored copy for a test. It runs alone, sends no notifications or logouts, \
         writes no backups and no audit file, and accepts no heartbeats or agents.",
    ),
    REQUEST_TIMEOUT = single("request-timeout", "DURATION", "30s", "Time limit for a request."),
    MAX_STALENESS = single(
        "max-staleness",
        "DURATION",
        "10m",
        "Maximum age of the replica's state for reads that accept a stale state.",
    ),
    CONNECTION_AGE = single(
        "connection-age",
        "DURATION",
        "10m",
        "Approximate time after which the server asks a client to reconnect, so that clients \
         spread over the replicas.",
    ),
    TOKEN_SWEEP = single("token-sweep", "DURATION", "10m", "Interval at which expired tokens are deleted."),
    NO_RATE_LIMITS = switch("no-rate-limits", "Whether to disable all rate limits."),
    RATE_LIMIT = list(
        "rate-limit",
        "NAME=COUNT/DURATION,…",
        "Rate limit that allows COUNT events at once and refills evenly over DURATION; NAME=off \
         disables it. The names are heartbeat-secret, heartbeat-id, heartbeat-address, token, \
         sign-in, login, callback, open, health, principal and password.",
    ),
    TRUSTED_PROXY = list("trusted-proxy", "NETWORK", "Network of proxies whose x-forwarded-for is trusted."),
    UNLIMITED_ADDRESS = list(
        "unlimited-address",
        "NETWORK",
        "Network of clients that are exempt from rate limits and connection limits.",
    ),
    LIMIT_LOOPBACK = switch("limit-loopback", "Whether the rate limits also apply to clients on the same host."),
    OWN_HEARTBEAT_INTERVAL = single(
        "own-heartbeat-interval",
        "DURATION",
        "1h",
        "Interval of the server's heartbeats to its own license server.",
    ),
    HEARTBEAT_GRACE = single(
        "heartbeat-grace",
        "DURATION",
        "1m",
        "Minimum time without a heartbeat before a cluster is unknown. A warning takes at least 3 \
         times as long, and a page at least 10 times.",
    ),
    SHUTDOWN_WAIT = single(
        "shutdown-wait",
        "DURATION",
        "0s",
        "Longest time after SIGTERM for which a voter stays ready while the quorum needs it, or while \
         it is another replica's turn to restart. drain-delay follows.",
    ),
    DRAIN_DELAY = single(
        "drain-delay",
        "DURATION",
        "5s",
        "Time after SIGTERM for which a replica in a group still serves but reports that it is \
         not ready, so that load balancers can remove it.",
    ),
    DRAIN_TIMEOUT = single(
        "drain-timeout",
        "DURATION",
        "20s",
        "Time limit for requests in progress after drain-delay.",
    ),
    LOG_FORMAT = single("log-format", "text|json", "text", "Format of the log messages on standard error."),
    LOG_LEVEL = single(
        "log-level",
        "FILTER",
        "info",
        "Least severe level to log: error, warn, info, debug or trace. It can be set for each \
         module, as in `info,muster::api=debug`.",
    ),
}

#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The values of each setting, in the order given.
    pub(super) given: Vec<(&'static str, Vec<String>)>,
    pub(super) file: Option<String>,
    pub check_config: bool,
    pub check_values: bool,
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
            check_values: matches.get_flag("check-values"),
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
                    .help("TOML file with settings."),
            )
            .arg(
                Arg::new("check-config")
                    .long("check-config")
                    .action(ArgAction::SetTrue)
                    .help("Validate the configuration and exit."),
            )
            .arg(Arg::new("check-values").long("check-values").action(ArgAction::SetTrue).help(
                "Validate the settings, roles, connectors and clients of a running replica, \
                         and exit. The files that they name need not exist.",
            ))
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
