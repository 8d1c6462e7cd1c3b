//! Validates the settings for the group: members, placement, peer TLS, timers and snapshots.

use std::time::Duration;

use muster_cluster::members::Placement;
use muster_state::selector::is_label_value;

use super::Check;
use crate::definitions as setting;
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
        for text in self.settings.values(setting::INITIAL_CLUSTER) {
            match values::named_address(text) {
                Err(what) => self.problem_with(setting::INITIAL_CLUSTER, text, &what),
                Ok((name, address)) => {
                    let taken = |seed: &InitialMember| seed.name == name || seed.address == address;
                    if seeds.iter().any(taken) {
                        self.problem_with(
                            setting::INITIAL_CLUSTER,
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
        self.text(setting::JOIN)?;
        let address = self.parsed(setting::JOIN);
        let token = self.secret(setting::JOIN_TOKEN, setting::JOIN_TOKEN_FILE);
        let is_given = [setting::JOIN_TOKEN, setting::JOIN_TOKEN_FILE]
            .iter()
            .any(|name| self.text(name).is_some());
        if !is_given && !self.has_started {
            self.problem(
                setting::JOIN_TOKEN_FILE,
                "is required with --join: `muster replica token` creates a token",
            );
        }
        Some(JoinOptions {
            address: address?,
            ca: self.text(setting::JOIN_CA).map(Into::into),
            token: token?,
        })
    }

    pub(super) fn auto_join_token(&mut self) -> Option<Secret> {
        let token = self.secret_in_file(setting::AUTO_JOIN_TOKEN_FILE)?;
        if token.expose().len() < AUTO_JOIN_TOKEN_BYTES_MIN {
            let least = AUTO_JOIN_TOKEN_BYTES_MIN;
            let what = format!("has fewer than {least} bytes: `openssl rand -hex 32` creates one");
            self.problem(setting::AUTO_JOIN_TOKEN_FILE, &what);
        }
        Some(token)
    }

    pub(super) fn auto_join(&mut self, token: Option<&Secret>) -> Option<JoinOptions> {
        self.text(setting::AUTO_JOIN)?;
        let address = self.parsed(setting::AUTO_JOIN);
        if self.text(setting::JOIN).is_some() {
            self.problem(setting::AUTO_JOIN, "cannot be combined with --join");
        }
        if self.text(setting::AUTO_JOIN_TOKEN_FILE).is_none() {
            self.problem(
                setting::AUTO_JOIN_TOKEN_FILE,
                "is required with --auto-join: all replicas need the same secret",
            );
        }
        Some(JoinOptions {
            address: address?,
            ca: self.text(setting::JOIN_CA).map(Into::into),
            token: token?.clone(),
        })
    }

    pub(super) fn peer_address(&mut self) -> Option<String> {
        let text = self.text(setting::PEER_ADDRESS)?;
        match values::address(&text) {
            Ok(()) => Some(text),
            Err(what) => {
                self.problem_with(setting::PEER_ADDRESS, &text, &what);
                None
            }
        }
    }

    pub(super) fn peer_tls(&mut self) -> Option<PeerTlsFiles> {
        let given = [
            self.text(setting::PEER_CA),
            self.text(setting::PEER_CERT),
            self.text(setting::PEER_KEY),
        ];
        match given {
            [Some(ca), Some(cert), Some(key)] => {
                self.warn_if_readable_by_all(setting::PEER_KEY);
                Some(PeerTlsFiles { ca: ca.into(), cert: cert.into(), key: key.into() })
            }
            [None, None, None] => None,
            _ => {
                self.problem(
                    setting::PEER_CA,
                    "must be set together with --peer-cert and --peer-key",
                );
                None
            }
        }
    }

    pub(super) fn placement(&mut self) -> Placement {
        let region = self.read(setting::REGION, |text| {
            let remedy = "must have at most 63 letters, digits, -, _ and ., and start and end with \
                          a letter or digit";
            is_label_value(text).then(|| text.to_owned()).ok_or(remedy.to_owned())
        });
        let is_observer_only =
            self.read(setting::ROLE, |text| match text.to_lowercase().as_str() {
                "" | "voter" => Ok(false),
                "observer" => Ok(true),
                _ => Err("must be voter or observer".to_owned()),
            });
        Placement {
            region: region.unwrap_or_default(),
            zone: self.text(setting::ZONE).unwrap_or_default(),
            is_observer_only: is_observer_only.unwrap_or_default(),
        }
    }

    pub(super) fn timers(&mut self) -> Option<RaftTimers> {
        let tick = self.read(setting::TICK, |text| {
            let tick = values::parse_duration(text)?;
            let is_fit = !tick.is_zero() && tick <= TICK_MAX;
            is_fit.then_some(tick).ok_or(format!("must be above 0 and at most {TICK_MAX:?}"))
        });
        let ticks = |text: &str| {
            let count = text.parse().ok().filter(|count| (1..=TICKS_MAX).contains(count));
            count.ok_or(format!("must be a number from 1 to {TICKS_MAX}"))
        };
        let election_ticks = self.read(setting::ELECTION_TICKS, ticks);
        let heartbeat_ticks = self.read(setting::HEARTBEAT_TICKS, ticks);
        let timers = RaftTimers {
            tick: tick?,
            election_ticks: election_ticks?,
            heartbeat_ticks: heartbeat_ticks?,
        };
        if timers.election_ticks < timers.heartbeat_ticks * 3 {
            self.problem(setting::ELECTION_TICKS, "must be at least three times heartbeat-ticks");
        }
        Some(timers)
    }

    pub(super) fn snapshots(&mut self) -> Option<SnapshotOptions> {
        let entries = self.parsed(setting::SNAPSHOT_ENTRIES);
        let bytes = self.parsed(setting::SNAPSHOT_BYTES);
        let snapshots = SnapshotOptions { entries: entries?, bytes: bytes? };
        if snapshots.entries == 0 || snapshots.bytes == 0 {
            self.problem(setting::SNAPSHOT_ENTRIES, "and snapshot-bytes must be at least 1");
        }
        Some(snapshots)
    }
}
