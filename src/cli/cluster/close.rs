//! `muster cluster close`: takes Pachyderm's default roles from all users of managed clusters.

use clap::Args;
use muster_proto::v1::{ClusterFilter, WithdrawRolesRequest, WithdrawRolesResponse};
use muster_text::escape::escape;
use muster_views::default_roles::DEFAULT_ROLES;

use super::{effects, no_match};
use crate::access::withdrawal::{self, Options, Withdrawal};
use crate::client::connect::Invocation;
use crate::client::remote::Connection;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Close {
    /// The clusters.
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// All clusters.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    connection: Connection,
}

impl Close {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        server.announce();
        let unknown = no_match::unknown_ids(&server, &self.ids).await;
        if !unknown.is_empty() {
            return Err(unknown
                .into_iter()
                .fold(Failure::new("nothing was closed"), Failure::cause));
        }

        let close = Some(ClusterFilter { ids: self.ids, ..ClusterFilter::default() });
        let request = WithdrawRolesRequest { close, ..WithdrawRolesRequest::default() };
        let change = Withdrawal { server: &server, invocation, options: &self.options, request };
        let (plan, mut gaps) = Box::pin(change.plan()).await?;
        output::data(&plan_text(&plan))?;

        if !plan.rows.is_empty() && !self.options.dry_run {
            change.confirm("Users without another role can then no longer write there")?;
            gaps = Box::pin(change.carry_out()).await?;
            output::data(&withdrawal::table(&withdrawal::outcomes(&plan, &gaps)))?;
        }
        withdrawal::require_done(
            "some clusters may still be open",
            &plan,
            &withdrawal::outcomes(&plan, &gaps),
        )
    }
}

fn plan_text(plan: &WithdrawRolesResponse) -> String {
    if plan.rows.is_empty() {
        return "nothing to take: no agent reports a default role that all users have outside a policy\n".to_owned();
    }
    let lines = DEFAULT_ROLES.into_iter().filter_map(|default| {
        let rows = plan.rows.iter().filter(|row| row.role == default.role);
        let ids: Vec<&str> = rows.map(|row| row.cluster.as_str()).collect();
        let role = default.role;
        let resource = default.resource_text();
        (!ids.is_empty()).then(|| {
            format!("take {role} on {resource} from all users in: {}", escape(&ids.join(", ")))
        })
    });
    output::lines(lines) + &plan.effects.as_ref().map_or_default(effects::text)
}
