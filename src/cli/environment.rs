//! The environment variables of pachctl and of member clusters, read once.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use muster_base::calendar::Zone;
use muster_state::secret::without_line_break;

/// Pachyderm's environment variables. `PACHCTL_JSON_LOGS`, `PACH_TRACE`, `PACH_TRACE_DURATION` and
/// `JAEGER_ENDPOINT` are ignored: the command line writes no request log and sends no traces.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// `PACH_CONFIG`: the config file.
    pub pach_config: Option<PathBuf>,
    pub home: Option<PathBuf>,
    /// `XDG_CACHE_HOME`: replaces `.cache` in the home folder.
    pub cache_home: Option<PathBuf>,
    /// `KUBECONFIG`: the config files of `kubectl`.
    pub kubeconfig: Option<OsString>,
    /// `PACH_CONTEXT`: overrides the active context.
    pub pach_context: Option<String>,
    /// `PACH_ENTERPRISE_CONTEXT`: overrides the active enterprise context.
    pub pach_enterprise_context: Option<String>,
    /// `PACHD_ADDRESS`: overrides the address of every context.
    pub pachd_address: Option<String>,
    /// `MUSTER_ADDRESS`, for the commands that only change contexts.
    pub muster_address: Option<String>,
    /// `PACH_CA_CERTS`: files or folders of PEM certificates, comma separated.
    pub pach_ca_certs: Option<String>,
    /// `DEX_TOKEN`: an ID token to log in with if the context has no session token. Secret.
    pub dex_token: Option<String>,
    /// `MUSTER_JOB_TOKEN`: the token that a job has from its platform. Secret.
    pub job_token: Option<String>,
    /// `ACTIONS_ID_TOKEN_REQUEST_URL` and `ACTIONS_ID_TOKEN_REQUEST_TOKEN`, with which a job of GitHub
    /// Actions requests that token. Secret.
    pub github_token_request: Option<(String, String)>,
    /// `PACHYDERM_IGNORE_VERSION_SKEW`: suppresses version warnings.
    pub ignore_version_skew: bool,
    /// `PACHYDERM_IGNORE_PAUSED_MODE`: suppresses the note about a paused cluster.
    pub ignore_paused_mode: bool,
    /// `ENTERPRISE_MEMBER_CONFIG`: the ID and the addresses that a member registers.
    pub enterprise_member_config: Option<String>,
    /// `ENTERPRISE_SERVER_TOKEN`: the token that authorizes the registration. Secret.
    pub enterprise_server_token: Option<String>,
    /// `ENTERPRISE_SECRET`: the member's shared secret. Secret.
    pub enterprise_secret: Option<String>,
    /// `TZ`: replaces the time zone of the machine.
    pub tz: Option<String>,
    /// All that start with `PG`: libpq's settings for the databases to migrate. Secret.
    pub postgres: BTreeMap<String, Vec<u8>>,
}

impl Environment {
    /// Reads the process's environment. Empty variables count as unset, except `PACH_CONFIG`.
    #[expect(clippy::disallowed_methods, reason = "reads the environment once")]
    pub fn from_process() -> Self {
        let text = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        Environment {
            pach_config: env::var_os("PACH_CONFIG").map(PathBuf::from),
            home: env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from),
            cache_home: env::var_os("XDG_CACHE_HOME")
                .map(PathBuf::from)
                .filter(|it| it.is_absolute()),
            kubeconfig: env::var_os("KUBECONFIG").filter(|list| !list.is_empty()),
            pach_context: text("PACH_CONTEXT"),
            pach_enterprise_context: text("PACH_ENTERPRISE_CONTEXT"),
            pachd_address: text("PACHD_ADDRESS"),
            muster_address: text("MUSTER_ADDRESS"),
            pach_ca_certs: text("PACH_CA_CERTS"),
            dex_token: text("DEX_TOKEN").map(|token| without_line_break(&token).to_owned()),
            job_token: text("MUSTER_JOB_TOKEN"),
            github_token_request: text("ACTIONS_ID_TOKEN_REQUEST_URL")
                .zip(text("ACTIONS_ID_TOKEN_REQUEST_TOKEN")),
            ignore_version_skew: text("PACHYDERM_IGNORE_VERSION_SKEW").is_some(),
            ignore_paused_mode: text("PACHYDERM_IGNORE_PAUSED_MODE").is_some(),
            enterprise_member_config: text("ENTERPRISE_MEMBER_CONFIG"),
            enterprise_server_token: text("ENTERPRISE_SERVER_TOKEN"),
            enterprise_secret: text("ENTERPRISE_SECRET"),
            tz: text("TZ"),
            postgres: env::vars_os()
                .filter_map(|(name, it)| Some((name.into_string().ok()?, it.into_encoded_bytes())))
                .filter(|(name, _)| name.starts_with("PG"))
                .collect(),
        }
    }

    /// None unless the user's time zone has a known name.
    pub(crate) fn time_zone(&self) -> Option<Zone> {
        let name_or_path = match &self.tz {
            Some(tz) => tz.trim_start_matches(':').to_owned(),
            None => std::fs::read_link("/etc/localtime").ok()?.to_str()?.to_owned(),
        };
        name_or_path.rsplit("zoneinfo/").next()?.parse().ok()
    }
}
