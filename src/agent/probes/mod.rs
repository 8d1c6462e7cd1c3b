//! Probes try what the users of a cluster do. pachd's own health check passes without etcd, without
//! the object store, and with a read-only database.
//!
//! The probes run before each heartbeat, on its connection to pachd. Locks and policies use another
//! connection, and never wait for them.

mod file_sets;
mod requests;
mod url;

use std::str::FromStr;

use muster_base::net::address::Address;
use muster_types::probe_details::{LOGIN, NO_URL, TURNED_OFF};
use muster_types::v1::{ProbeOutcome, ProbeResult};
use tokio::sync::Mutex;

pub(crate) use self::requests::PachdSession;
use self::url::UrlProbe;
use crate::SharedProblem;
use crate::pachd::{PROBLEM_BYTES_MAX, limit_text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Login,
    Storage,
    Url,
}

impl Probe {
    const ALL: [Probe; 3] = [Probe::Login, Probe::Storage, Probe::Url];

    fn name(self) -> &'static str {
        match self {
            Probe::Login => LOGIN,
            Probe::Storage => "storage",
            Probe::Url => "url",
        }
    }
}

impl FromStr for Probe {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Probe, Self::Err> {
        let named = Probe::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(text.trim()));
        named.ok_or("must be login, storage or url")
    }
}

#[derive(Clone, Debug, Default)]
pub struct ProbeSettings {
    pub disabled: Vec<Probe>,
    /// Where users reach the cluster.
    pub url: Option<Address>,
    /// Why pachd cannot use its issuer, as of the last login probe. A managing agent reports that too.
    pub issuer_problem: SharedProblem,
}

/// A [`ProbeOutcome`] with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ProbeFinding {
    Passed,
    NotChecked(String),
    Warning(String),
    Failed(String),
}

impl ProbeFinding {
    fn not_checked(reason: &str) -> ProbeFinding {
        ProbeFinding::NotChecked(reason.to_owned())
    }

    fn result_of(&self, probe: Probe) -> ProbeResult {
        let (outcome, detail) = match self {
            ProbeFinding::Passed => (ProbeOutcome::Passed, ""),
            ProbeFinding::NotChecked(reason) => (ProbeOutcome::NotChecked, reason.as_str()),
            ProbeFinding::Warning(reason) => (ProbeOutcome::Warning, reason.as_str()),
            ProbeFinding::Failed(reason) => (ProbeOutcome::Failed, reason.as_str()),
        };
        ProbeResult {
            name: probe.name().to_owned(),
            outcome: outcome.into(),
            detail: limit_text(&without_middle(detail), PROBLEM_BYTES_MAX),
        }
    }
}

/// Shortens a long error. Its start names the operation, and its end names the cause.
fn without_middle(error: &str) -> String {
    const GAP: &str = " ... ";
    if error.len() <= PROBLEM_BYTES_MAX {
        return error.to_owned();
    }

    let start = limit_text(error, PROBLEM_BYTES_MAX / 3);
    let room = PROBLEM_BYTES_MAX - start.len() - GAP.len();
    let end = (error.len() - room..error.len()).find_map(|offset| error.get(offset..));
    format!("{start}{GAP}{}", end.unwrap_or_default())
}

#[derive(Debug)]
pub(crate) struct Probes {
    disabled: Vec<Probe>,
    url: Option<Mutex<UrlProbe>>,
    issuer_problem: SharedProblem,
}

impl Probes {
    pub(crate) fn new(settings: ProbeSettings) -> Probes {
        let ProbeSettings { disabled, url, issuer_problem } = settings;
        Probes { disabled, url: url.map(UrlProbe::new).map(Mutex::new), issuer_problem }
    }

    /// `now` is in seconds since the Unix epoch.
    pub(crate) async fn run(&self, pachd: &PachdSession, now: i64) -> Vec<ProbeResult> {
        let url = async {
            match &self.url {
                Some(probe) => probe.lock().await.run(now).await,
                None => ProbeFinding::not_checked(NO_URL),
            }
        };
        let (login, storage, url) = tokio::join!(
            self.if_enabled(Probe::Login, pachd.start_login(&self.issuer_problem)),
            self.if_enabled(Probe::Storage, pachd.write_and_read_file()),
            self.if_enabled(Probe::Url, url),
        );
        vec![login, storage, url]
    }

    async fn if_enabled(
        &self,
        probe: Probe,
        run: impl Future<Output = ProbeFinding>,
    ) -> ProbeResult {
        if self.disabled.contains(&probe) {
            return ProbeFinding::not_checked(TURNED_OFF).result_of(probe);
        }
        run.await.result_of(probe)
    }

    /// The results while pachd itself has a problem.
    pub(crate) fn skipped(&self) -> Vec<ProbeResult> {
        let result = |probe| {
            let reason =
                if self.disabled.contains(&probe) { TURNED_OFF } else { "pachd is not available" };
            ProbeFinding::not_checked(reason).result_of(probe)
        };
        Probe::ALL.map(result).to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_keeps_its_cause() {
        let error = format!("users cannot write files: {}: access denied", "é".repeat(300));
        let detail = ProbeFinding::Failed(error).result_of(Probe::Storage).detail;
        assert!(
            detail.starts_with("users cannot") && detail.ends_with("access denied"),
            "{detail}"
        );
        assert!(detail.len() <= PROBLEM_BYTES_MAX);
    }
}
