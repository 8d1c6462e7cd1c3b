//! `muster upgrade run`: a rolling upgrade of replicas that a service manager runs.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use muster_proto::v1::{GroupStatus, Report};
use muster_text::escape::escape;
use muster_text::go_duration;
use muster_views::upgrade::PendingUpgrade;
use tokio::process::Command;
use tokio::time::Instant;

use super::check::Acceptance;
use super::losses::NewSettings;
use super::{not_healthy, obstacles, skipping};
use crate::client::connect::Invocation;
use crate::client::group_wait::wait_for_group;
use crate::client::remote::Connection;
use crate::output::{self, Exit, Failure};
use crate::replica::health::health_of;

/// Run a command for each replica that upgrades and restarts it: first learners and observers, then
/// followers, the leader last, each only when all replicas are ready. It stops at the first failure.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  muster upgrade run -- \
                        ssh {host} 'sudo apt-get install -y muster && sudo systemctl restart muster'")]
pub(crate) struct Run {
    /// A restarted replica must stay ready for this time before the next one is stopped.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = go_duration::parse)]
    min_ready: Duration,
    /// Time limit for the group to become healthy, for each replica.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = go_duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    lockouts: Acceptance,
    #[command(flatten)]
    connection: Connection,
    /// The command, which must return after the restart. `{name}` is replaced by the name of the
    /// replica, and `{host}` by the host of its peer address.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Run {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut done = BTreeSet::new();
        let mut group = self.wait_healthy(invocation, Duration::ZERO).await?;
        skipping::check_group(&group)?;
        let server = self.connection.connect(invocation).await?;
        self.lockouts.check_group(&server, &group, &NewSettings::given()).await?;
        while let Some(replica) = next_replica(&group, &done).cloned() {
            let name = escape(&replica.name);
            output::data(&format!("restarting {name}\n"))?;
            self.execute(&replica).await?;
            group = self.wait_healthy(invocation, self.min_ready).await?;
            let now = group.replicas.iter().find(|it| it.name == replica.name);
            let version = now.and_then(|it| it.status.as_ref()).map_or("", |it| &it.version);
            output::data(&format!("{name} is ready, version {}\n", escape(version)))?;
            if let Some(upgrade) = PendingUpgrade::of(&group) {
                output::write_stderr_line(&format!("the upgrade is {}", upgrade.text()));
            }
            done.insert(replica.name.clone());
        }
        output::data("all replicas were restarted\n")
    }

    /// Waits until there was no obstacle for the time `stable`.
    async fn wait_healthy(
        &self,
        invocation: &Invocation,
        stable: Duration,
    ) -> Result<GroupStatus, Failure> {
        let mut since = None;
        let mut is_stable = false;
        let accept = |group: &GroupStatus| {
            since = obstacles(group, None).is_empty().then(|| since.unwrap_or_else(Instant::now));
            is_stable = since.is_some_and(|since| since.elapsed() >= stable);
            is_stable
        };
        let limit = self.timeout.saturating_add(stable);
        let observed = wait_for_group(&self.connection, invocation, limit, accept).await;
        let (_, group) = observed.map_err(|failure| failure.exit_if_unreached(Exit::Down))?;
        if is_stable {
            return Ok(group);
        }
        Err(not_healthy(obstacles(&group, None)).hint("muster replica describe"))
    }

    async fn execute(&self, replica: &Report) -> Result<(), Failure> {
        let failed = || Failure::new(format!("the command for {} failed", replica.name));
        let words = self.command.iter().map(|word| substitute(word, replica));
        let words = words.collect::<Result<Vec<_>, _>>().map_err(|why| failed().cause(why))?;
        let Some((program, arguments)) = words.split_first() else { return Err(failed()) };
        let status = Command::new(program).args(arguments).status().await;
        match status.map_err(|error| failed().caused_by(&error))? {
            status if status.success() => Ok(()),
            status => Err(failed().cause(status.to_string())),
        }
    }
}

/// Chosen anew for each step, as the leader may change.
fn next_replica<'a>(group: &'a GroupStatus, done: &BTreeSet<String>) -> Option<&'a Report> {
    let leader = health_of(group).leader;
    let remaining = group.replicas.iter().filter(|it| !done.contains(&it.name));
    remaining.min_by_key(|it| (Some(&it.id) == leader.as_ref(), it.voter))
}

fn substitute(word: &str, replica: &Report) -> Result<String, String> {
    let host = replica.peer_address.rsplit_once(':').map_or("", |(host, _)| host);
    let mut word = word.to_owned();
    for (placeholder, value) in
        [("{name}", replica.name.as_str()), ("{host}", host.trim_matches(['[', ']']))]
    {
        // The value comes from the server, and the command may pass it to a shell.
        let is_plain = !value.is_empty()
            && !value.starts_with('-')
            && value.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it));
        if word.contains(placeholder) && !is_plain {
            return Err(format!("{placeholder} would be {value:?}, which is not a host name"));
        }
        word = word.replace(placeholder, value);
    }
    Ok(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::health::tests::{group, report};

    #[test]
    fn observers_are_first_and_the_leader_is_last() {
        let observer = Report { voter: false, ..report("d", Some("a")) };
        let voters = ["a", "b", "c"].map(|name| report(name, Some("a")));
        let group = group([voters.to_vec(), vec![observer]].concat());
        let (mut done, mut order) = (BTreeSet::new(), String::new());
        while let Some(next) = next_replica(&group, &done) {
            order.push_str(&next.name);
            done.insert(next.name.clone());
        }
        assert_eq!(order, "dbca");
    }

    #[test]
    fn only_host_names_are_substituted() {
        let at = |address: &str| Report { peer_address: address.to_owned(), ..report("a", None) };
        assert_eq!(substitute("{name}@{host}", &at("a.example:1")).unwrap(), "a@a.example");
        assert_eq!(substitute("{host}", &at("[::1]:1")).unwrap(), "::1");
        for address in ["a;b:1", "-o:1", ""] {
            substitute("{host}", &at(address)).unwrap_err();
            assert_eq!(substitute("{name}", &at(address)).unwrap(), "a");
        }
    }
}
