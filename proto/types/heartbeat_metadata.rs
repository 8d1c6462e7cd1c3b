//! The gRPC metadata with which `muster agent` and the server extend Pachyderm's heartbeats and
//! registrations.

use std::time::Duration;

use prost::Message as _;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::v1::AgentReport;

/// In requests: an encoded [`AgentReport`].
const REPORT: &str = "muster-agent-report-bin";

/// In responses: the interval that the server recommends, in milliseconds.
const INTERVAL: &str = "muster-heartbeat-interval";

/// In `AddCluster` and `UpdateCluster`: the secret is that of an agent. In the rejection of an
/// existing ID: the server stores such a secret beside that of the cluster.
const AGENT_SECRET: &str = "muster-agent-secret";

/// Bytes of an encoded report. Proxies and servers limit all metadata of a request to 8 KiB or
/// more, in which a report takes a third more.
pub const REPORT_BYTES_MAX: usize = 4096;

pub fn insert_report(metadata: &mut MetadataMap, report: &AgentReport) {
    metadata.insert_bin(REPORT, MetadataValue::from_bytes(&report.encode_to_vec()));
}

/// The report in a request, or why it is invalid; `None` if it has none.
pub fn report(metadata: &MetadataMap) -> Option<Result<AgentReport, &'static str>> {
    let value = metadata.get_bin(REPORT)?;
    let decode = || {
        let bytes = value.to_bytes().map_err(|_| "it is not valid base64")?;
        if bytes.len() > REPORT_BYTES_MAX {
            return Err("it is too large");
        }
        AgentReport::decode(bytes).map_err(|_| "it cannot be decoded")
    };
    Some(decode())
}

pub fn insert_agent_secret(metadata: &mut MetadataMap) {
    metadata.insert(AGENT_SECRET, MetadataValue::from_static("true"));
}

pub fn has_agent_secret(metadata: &MetadataMap) -> bool {
    metadata.get(AGENT_SECRET).is_some_and(|value| value == "true")
}

pub fn insert_interval(metadata: &mut MetadataMap, interval: Duration) {
    if let Ok(value) = interval.as_millis().to_string().parse() {
        metadata.insert(INTERVAL, value);
    }
}

/// The interval in a response; `None` if the server recommends none.
pub fn interval(metadata: &MetadataMap) -> Option<Duration> {
    metadata.get(INTERVAL)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_and_intervals_are_read_as_inserted() {
        let mut metadata = MetadataMap::new();
        assert_eq!(report(&metadata), None);
        assert_eq!(interval(&metadata), None);
        let sent = AgentReport {
            region: "eu".to_owned(),
            labels: [("team".to_owned(), "data".to_owned())].into(),
            ..AgentReport::default()
        };
        insert_report(&mut metadata, &sent);
        insert_interval(&mut metadata, Duration::from_mins(1));
        assert_eq!(report(&metadata), Some(Ok(sent)));
        assert_eq!(interval(&metadata), Some(Duration::from_mins(1)));
        assert_eq!(metadata.get(INTERVAL).unwrap(), "60000");
    }

    #[test]
    fn invalid_metadata_is_recognized() {
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(REPORT, MetadataValue::from_bytes(b"\xff\xff"));
        assert_eq!(report(&metadata), Some(Err("it cannot be decoded")));
        let problem = "x".repeat(REPORT_BYTES_MAX);
        insert_report(&mut metadata, &AgentReport { problem, ..AgentReport::default() });
        assert_eq!(report(&metadata), Some(Err("it is too large")));
        for value in ["", "-1", "1.5", "soon", "99999999999999999999999"] {
            metadata.insert(INTERVAL, value.parse().unwrap());
            assert_eq!(interval(&metadata), None, "{value}");
        }
    }
}
