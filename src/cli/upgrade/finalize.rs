//! `muster upgrade finalize`: ends the period in which an upgrade can be rolled back.

use clap::Args;
use muster_proto::v1::{FinalizeUpgradeRequest, GroupStatusRequest};
use muster_views::upgrade::PendingUpgrade;

use crate::arguments::confirm::require_yes;
use crate::client::connect::Invocation;
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Failure};

/// Turn on the features of the new release. You cannot roll the upgrade back afterwards.
///
/// Without this command, a healthy group does that after --finalize-after, by default three days, unless
/// a replica runs with --defer-finalization.
#[derive(Debug, Args)]
pub(crate) struct Finalize {
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Finalize {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        server.announce();
        let failed = |status| request_failure(&server, "cannot finalize the upgrade of", &status);

        let group =
            server.call(server.replica().group(GroupStatusRequest {})).await.map_err(failed)?;
        let Some(upgrade) = PendingUpgrade::of(&group) else {
            return output::data(
                "nothing to finalize: the group already has the highest feature level that its \
                 release supports\n",
            );
        };
        if !upgrade.obstacles.is_empty() {
            let failure = Failure::new("all voters must run the new release first");
            return Err(upgrade.obstacles.into_iter().fold(failure, Failure::cause));
        }

        let level = upgrade.target_level;
        if !self.yes {
            let effect = format!(
                "With feature level {level}, the previous release can no longer use the data"
            );
            require_yes(&effect, "--yes")?;
        }
        server
            .call(server.membership().finalize_upgrade(FinalizeUpgradeRequest {}))
            .await
            .map_err(failed)?;
        output::data(&format!("the upgrade is finalized: the group has feature level {level}\n"))
    }
}
