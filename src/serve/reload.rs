//! Reloads the configuration on SIGHUP. An invalid one changes nothing. Certificates are reloaded
//! independently, see `certificates`.

use std::sync::Arc;
use std::time::Duration;

use muster_base::net::rate_limits::{HashSeed, RateLimits};
use muster_base::runtime::telemetry::{LogControl, RELOAD_TARGET};
use muster_base::secrets::entropy;
use muster_config::{ActiveSettings, ChangeEffect, Config, SettingChange, Settings, is_reloadable};
use muster_replica::health::SharedSettings;
use parking_lot::{Mutex, MutexGuard};
use tokio::signal::unix::Signal;
use tokio::sync::watch;

use super::startup;
use super::systemd::SystemdNotifier;

/// Reads flags, environment and file again.
pub(crate) type SettingsReader = Arc<dyn Fn() -> Settings + Send + Sync>;

/// The parts of a replica that follow a reload.
#[derive(Debug)]
pub(super) struct LiveSettings {
    pub(super) log: LogControl,
    pub(super) limits: RateLimits,
    pub(super) heartbeat_grace: watch::Sender<Duration>,
    pub(super) shared: watch::Sender<SharedSettings>,
    pub(super) drain_delay: watch::Sender<Duration>,
    pub(super) drain_timeout: watch::Sender<Duration>,
    active: Mutex<ActiveSettings>,
}

impl LiveSettings {
    /// `config` is the validated form of `settings`.
    pub(super) fn new(config: &Config, settings: Settings, log: LogControl) -> LiveSettings {
        let seed = HashSeed(entropy::seed(), entropy::seed());
        LiveSettings {
            log,
            limits: RateLimits::new(&config.rate_rules, config.address_rules.clone(), seed),
            heartbeat_grace: watch::Sender::new(config.heartbeat_grace),
            shared: watch::Sender::new(config.shared_settings()),
            drain_delay: watch::Sender::new(config.drain_delay),
            drain_timeout: watch::Sender::new(config.drain_timeout),
            active: Mutex::new(ActiveSettings::new(settings)),
        }
    }

    pub(super) fn active(&self) -> MutexGuard<'_, ActiveSettings> {
        self.active.lock()
    }

    /// Validates `settings` as a start does, and applies the reloadable ones. Reads files.
    fn reload(&self, settings: Settings) -> Result<Vec<SettingChange>, Vec<String>> {
        let config = Config::check(&settings).map_err(|error| error.0)?;
        let files = startup::check_files(&config);
        if !files.is_empty() {
            return Err(files.iter().map(|error| describe(error)).collect());
        }
        // The only step that can fail comes first.
        self.log.set_level(&config.log.level).map_err(|error| vec![error.to_string()])?;
        let mut reloaded = config.shared_settings();
        reloaded.retain(|name, _| is_reloadable(name));
        self.shared.send_modify(|shared| shared.extend(reloaded));
        self.limits.reconfigure(&config.rate_rules, config.address_rules);
        self.heartbeat_grace.send_replace(config.heartbeat_grace);
        self.drain_delay.send_replace(config.drain_delay);
        self.drain_timeout.send_replace(config.drain_timeout);
        for warning in &config.warnings {
            tracing::warn!(target: RELOAD_TARGET, "{warning}");
        }
        let new = ActiveSettings::new(settings);
        Ok(self.active().update(&new))
    }
}

/// An error with its causes.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        // Many errors include the text of their source.
        if !text.contains(&cause) {
            text.extend([": ", &cause]);
        }
    }
    text
}

/// Reloads at each signal, as long as the process runs.
pub(super) async fn reload_on_signal(
    mut hangup: Signal,
    live: Arc<LiveSettings>,
    read: SettingsReader,
    systemd: SystemdNotifier,
) {
    while hangup.recv().await.is_some() {
        systemd.reloading();
        let live = Arc::clone(&live);
        let read = Arc::clone(&read);
        let result = tokio::task::spawn_blocking(move || live.reload(read())).await;
        let note = match result.unwrap_or_else(|error| Err(vec![error.to_string()])) {
            Ok(changes) => report_changes(&changes),
            Err(problems) => Some(report_failure(&problems)),
        };
        systemd.reloaded(note);
    }
}

/// Returns a note for the status of the service, if an operator has to act.
#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "a few settings")]
fn report_changes(changes: &[SettingChange]) -> Option<String> {
    let mut applied = 0_usize;
    let mut pending = Vec::new();
    for SettingChange { name, old, new, effect } in changes {
        match effect {
            ChangeEffect::Applied => {
                applied += 1;
                tracing::info!(target: RELOAD_TARGET, setting = name, %old, %new, "setting changed");
            }
            ChangeEffect::NeedsRestart => {
                pending.push(*name);
                tracing::warn!(target: RELOAD_TARGET, setting = name, %old, %new, "setting needs a restart");
            }
            ChangeEffect::Unused => {
                tracing::info!(target: RELOAD_TARGET, setting = name, "setting ignored: only the first start uses it");
            }
        }
    }
    metrics::counter!("muster_config_reloads_total", "result" => "ok").increment(1);
    metrics::gauge!("muster_config_restart_needed").set(pending.len() as f64);
    tracing::info!(target: RELOAD_TARGET, changed = applied, need_restart = pending.len(), "configuration reloaded");
    (!pending.is_empty()).then(|| format!("restart needed for {}", pending.join(", ")))
}

fn report_failure(problems: &[String]) -> String {
    metrics::counter!("muster_config_reloads_total", "result" => "failed").increment(1);
    let reason = problems.join("; ");
    tracing::error!(target: RELOAD_TARGET, reason, "configuration reload failed, keeping the current one");
    "the last reload failed".to_owned()
}
