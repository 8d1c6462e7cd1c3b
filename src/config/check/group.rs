//! Validates the settings for the group: members, placement, peer TLS, timers and snapshots.

use std::time::Duration;

use muster_cluster::members::Placement;
use muster_state::monitoring::selector::is_label_value;

use super::Check;
use crate::resolved::{InitialMember, JoinOptions, PeerTlsFiles, RaftTimers, SnapshotOptions};
use crate::secret::Secret;
use crate::values;

/// Longer ticks only delay the detection of a failed leader.
const TICK_MAX: Duration = Duration::from_secs(10);
const TICKS_MAX: u32 = 1000;
/// A join request allows to test guesses of the token offline.
const AUTO_JOIN_TOKEN_BYTES_MIN: usize = 32;

impl Check<'_> {
    pub(super) fn initial_members(&mut self) -> Vec<InitialMember> {
        let mut seeds: Vec<InitialMember> = Vec::new();
        for text in self.settings.values("initial-cluster") {
            match values::named_address(text) {
                Err(what) => self.problem_with("initial-cluster", text, &what),
                Ok((name, address)) => {
                    let taken = |seed: &InitialMember| seed.name == name || seed.address == address;
                    if seeds.iter().any(taken) {
                        self.problem_with(
                            "initial-cluster",
                            text,
                            "has a name or address that is already in the list",
                        );
                    }
                    seeds.push(InitialMember { name, address });
                }
            }
        }
        seeds
    }

    pub(super) fn join(&mut self) -> Option<JoinOptions> {
        self.text("join")?;
        let address = self.parsed("join");
        let token = self.secret("join-token", "join-token-file");
        let is_given =
            ["join-token", "join-token-file"].iter().any(|name| self.text(name).is_some());
        if !is_given && !self.has_started {
            self.problem(
                "join-token-file",
                "is required with --join: `muster replica token` creates a token",
            );
        }
        Some(JoinOptions {
            address: address?,
            ca: self.text("join-ca").map(Into::into),
            token: token?,
        })
    }

    pub(super) fn auto_join_token(&mut self) -> Option<Secret> {
        const NAME: &str = "auto-join-token-file";
        let token = self.secret_in_file(NAME)?;
        if token.expose().len() < AUTO_JOIN_TOKEN_BYTES_MIN {
            let least = AUTO_JOIN_TOKEN_BYTES_MIN;
            let what = format!("has fewer than {least} bytes: `openssl rand -hex 32` creates one");
            self.problem(NAME, &what);
        }
        Some(token)
    }

    pub(super) fn auto_join(&mut self, token: Option<&Secret>) -> Option<JoinOptions> {
        self.text("auto-join")?;
        let address = self.parsed("auto-join");
        if self.text("join").is_some() {
            self.problem("auto-join", "cannot be combined with --join");
        }
        if self.text("auto-join-token-file").is_none() {
            self.problem(
                "auto-join-token-file",
                "is required with --auto-join: all replicas need the same secret",
            );
        }
        Some(JoinOptions {
            address: address?,
            ca: self.text("join-ca").map(Into::into),
            token: token?.clone(),
        })
    }

    pub(super) fn peer_address(&mut self) -> Option<String> {
        let text = self.text("peer-address")?;
        match values::address(&text) {
            Ok(()) => Some(text),
            Err(what) => {
                self.problem_with("peer-address", &text, &what);
                None
            }
        }
    }

    pub(super) fn peer_tls(&mut self) -> Option<PeerTlsFiles> {
        let given = [self.text("peer-ca"), self.text("peer-cert"), self.text("peer-key")];
        match given {
            [Some(ca), Some(cert), Some(key)] => {
                self.warn_if_readable_by_all("peer-key");
                Some(PeerTlsFiles { ca: ca.into(), cert: cert.into(), key: key.into() })
            }
            [None, None, None] => None,
            _ => {
                self.problem("peer-ca", "must be set together with --peer-cert and --peer-key");
                None
            }
        }
    }

    pub(super) fn placement(&mut self) -> Placement {
        let region = self.read("region", |text| {
            let remedy = "must have at most 63 letters, digits, -, _ and ., and start and end with \
                          a letter or digit";
            is_label_value(text).then(|| text.to_owned()).ok_or(remedy.to_owned())
        });
        let is_observer_only = self.read("role", |text| match text.to_lowercase().as_str() {
            "" | "voter" => Ok(false),
            "observer" => Ok(true),
            _ => Err("must be voter or observer".to_owned()),
        });
        Placement {
            region: region.unwrap_or_default(),
            zone: self.text("zone").unwrap_or_default(),
            is_observer_only: is_observer_only.unwrap_or_default(),
        }
    }

    pub(super) fn timers(&mut self) -> Option<RaftTimers> {
        let tick = self.read("tick", |text| {
            let tick = values::parse_duration(text)?;
            let is_fit = !tick.is_zero() && tick <= TICK_MAX;
            is_fit.then_some(tick).ok_or(format!("must be above 0 and at most {TICK_MAX:?}"))
        });
        let ticks = |text: &str| {
            let count = text.parse().ok().filter(|count| (1..=TICKS_MAX).contains(count));
            count.ok_or(format!("must be a number from 1 to {TICKS_MAX}"))
        };
        let election_ticks = self.read("election-ticks", ticks);
        let heartbeat_ticks = self.read("heartbeat-ticks", ticks);
        let timers = RaftTimers {
            tick: tick?,
            election_ticks: election_ticks?,
            heartbeat_ticks: heartbeat_ticks?,
        };
        if timers.election_ticks < timers.heartbeat_ticks * 3 {
            self.problem("election-ticks", "must be at least three times heartbeat-ticks");
        }
        Some(timers)
    }

    pub(super) fn snapshots(&mut self) -> Option<SnapshotOptions> {
        let entries = self.parsed("snapshot-entries");
        let bytes = self.parsed("snapshot-bytes");
        let snapshots = SnapshotOptions { entries: entries?, bytes: bytes? };
        if snapshots.entries == 0 || snapshots.bytes == 0 {
            self.problem("snapshot-entries", "and snapshot-bytes must be at least 1");
        }
        Some(snapshots)
    }
}
