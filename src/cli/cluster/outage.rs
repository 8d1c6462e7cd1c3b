//! `muster cluster outage`.

use clap::Args;
use muster_base::calendar::TimeInput;
use muster_proto::v1::{DeclareOutageRequest, Outage as OutageMessage};
use muster_state::selector::REGION;
use serde::Serialize;

use super::{fleet_failure, no_match};
use crate::arguments::times::past_period;
use crate::client::connect::Invocation;
use crate::client::remote::Remote;
use crate::format::go_format::time_json;
use crate::format::relative_time::whole_seconds;
use crate::output::{Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct Outage {
    /// Start of the outage: RFC 3339, or an age such as `70m`.
    #[arg(long, value_name = "TIME")]
    from: TimeInput,
    /// End of the outage, in the same formats. It must not be in the future.
    #[arg(long, value_name = "TIME")]
    until: TimeInput,
    /// Only for the clusters of this region. For several regions, repeat the command.
    #[arg(long, default_value = "", hide_default_value = true)]
    region: String,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct OutageJson<'a> {
    start: Option<String>,
    end: Option<String>,
    region: &'a str,
}

impl Outage {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        if self.region.contains(',') {
            return Err(Failure::new("an outage is declared for one region, or for all")
                .hint("repeat the command for each region, or omit --region")
                .exit(Exit::Usage));
        }

        let period = past_period(Some(self.from), Some(self.until), &invocation.environment);
        let (start, end) = period.start.zip(period.end).unwrap_or_default();
        let outage =
            OutageMessage { start: Some(start), end: Some(end), region: self.region.clone() };

        let server = self.remote.connect(invocation).await?;
        no_match::warn_of_value(&server, REGION, &self.region).await;
        let request = DeclareOutageRequest { outage: Some(outage) };
        let response = server.call(server.fleet().declare_outage(request)).await;
        response
            .map_err(|status| fleet_failure(&server, "cannot declare an outage at", &status))?;

        self.remote.output.print(
            || {
                let clusters = match self.region.as_str() {
                    "" => "all clusters".to_owned(),
                    region => format!("clusters in region {region}"),
                };
                let start = whole_seconds(Some(&start));
                let end = whole_seconds(Some(&end));
                format!("missing heartbeats of {clusters} from {start} to {end} are excused\n")
            },
            || OutageJson {
                start: time_json(Some(&start)),
                end: time_json(Some(&end)),
                region: &self.region,
            },
        )
    }
}
