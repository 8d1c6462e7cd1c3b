//! Audit records as JSON lines: the format of the audit file, of `muster audit export` and of
//! `muster audit verify`.

use muster_base::runtime::clock;
use muster_log::{AuditRecord, RoleChange, RoleChanges};
use muster_state::secret::Digest;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// An audit record with the hash of its predecessor.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditLine {
    pub record: AuditRecord,
    /// The hash of the previous record. None for a record that has left the hash chain.
    pub previous: Option<Digest>,
}

/// Why a line is not a valid audit record.
#[derive(Debug, thiserror::Error)]
pub enum AuditLineError {
    /// Invalid JSON or unexpected fields.
    #[error("not an audit record: {0}")]
    Json(#[from] serde_json::Error),
    /// A field has an invalid value.
    #[error("the audit record has an invalid value in the field {0}")]
    Field(&'static str),
    /// Valid JSON, but not in the exact form that Muster writes.
    #[error("the audit record is not in the format that Muster writes")]
    Format,
}

const OK: &str = "ok";
const REFUSED: &str = "refused";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    sequence: u64,
    time: String,
    index: u64,
    principal: String,
    peer: String,
    rpc: String,
    resource: String,
    outcome: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    refusal: String,
    request_id: String,
    count: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_no_effect: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role_changes: Option<Vec<JsonRoleChange>>,
    previous: String,
    hash: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRoleChange {
    is_gain: bool,
    roles: Vec<String>,
    principals: Vec<String>,
    place: String,
}

impl From<RoleChange> for JsonRoleChange {
    fn from(RoleChange { is_gain, roles, principals, place }: RoleChange) -> JsonRoleChange {
        JsonRoleChange { is_gain, roles, principals, place }
    }
}

impl From<JsonRoleChange> for RoleChange {
    fn from(JsonRoleChange { is_gain, roles, principals, place }: JsonRoleChange) -> RoleChange {
        RoleChange { is_gain, roles, principals, place }
    }
}

impl AuditLine {
    /// The line with its line break.
    pub fn text(&self) -> String {
        let record = &self.record;
        let outcome = if record.refusal.is_empty() { OK } else { REFUSED };
        let fields = JsonRecord {
            sequence: record.sequence,
            time: clock::rfc3339(record.time_us),
            index: record.index,
            principal: record.principal.clone(),
            peer: record.peer.clone(),
            rpc: record.rpc.clone(),
            resource: record.resource.clone(),
            outcome: outcome.to_owned(),
            refusal: record.refusal.clone(),
            request_id: record.request_id.clone(),
            count: record.count,
            has_no_effect: record.has_no_effect,
            role_changes: record
                .roles
                .clone()
                .map(|it| it.changes.into_iter().map(Into::into).collect()),
            previous: self.previous.map_or_default(hex::encode),
            hash: hex::encode(&record.hash),
        };
        // Never fails for strings and numbers.
        let mut text = serde_json::to_string(&fields).unwrap_or_default();
        text.push('\n');
        text
    }

    /// Whether these bytes can be the beginning of a line whose end was never written.
    pub fn is_incomplete(bytes: &[u8]) -> bool {
        const START: &[u8] = br#"{"sequence":"#;
        let starts_like_a_line = bytes.starts_with(START) || START.starts_with(bytes);
        starts_like_a_line && !bytes.contains(&b'\n')
    }

    /// Parses a line, with or without its line break. It must be exactly as `AuditLine::text` writes
    /// it, so that every changed byte changes the record or makes the line invalid.
    pub fn read(text: &str) -> Result<AuditLine, AuditLineError> {
        let fields: JsonRecord = serde_json::from_str(text)?;
        let time = OffsetDateTime::parse(&fields.time, &Rfc3339)
            .map_err(|_| AuditLineError::Field("time"))?;
        let time_us = u64::try_from(time.unix_timestamp_nanos() / 1000)
            .map_err(|_| AuditLineError::Field("time"))?;

        let digest = |name, text: &str| {
            let bytes = hex::decode(text).map_err(|_| AuditLineError::Field(name))?;
            Digest::try_from(bytes).map_err(|_| AuditLineError::Field(name))
        };
        let line = AuditLine {
            previous: match fields.previous.as_str() {
                "" => None,
                text => Some(digest("previous", text)?),
            },
            record: AuditRecord {
                sequence: fields.sequence,
                time_us,
                index: fields.index,
                hash: digest("hash", &fields.hash)?.to_vec().into(),
                principal: fields.principal,
                peer: fields.peer,
                rpc: fields.rpc,
                resource: fields.resource,
                refusal: fields.refusal,
                request_id: fields.request_id,
                count: fields.count,
                has_no_effect: fields.has_no_effect,
                roles: fields
                    .role_changes
                    .map(|all| RoleChanges { changes: all.into_iter().map(Into::into).collect() }),
                ..AuditRecord::default()
            },
        };

        let is_same = line.text().trim_end_matches('\n') == text.trim_end_matches('\n');
        if is_same { Ok(line) } else { Err(AuditLineError::Format) }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use expect_test::expect;
    use muster_state::audit::chain;

    use super::*;

    pub(crate) fn lines(count: u64) -> Vec<AuditLine> {
        let mut previous = Digest::default();
        let line = |sequence| {
            let mut record = AuditRecord {
                sequence,
                time_us: 1_621_622_256_072_156 + sequence,
                index: 10 + sequence,
                principal: "robot:\"r\"".to_owned(),
                peer: "10.0.0.1:4711".to_owned(),
                rpc: "/license_v2.API/AddCluster".to_owned(),
                resource: "cluster:ü".to_owned(),
                refusal: if sequence % 2 == 0 { "NOT_AUTHORIZED" } else { "" }.to_owned(),
                request_id: format!("r{sequence}"),
                count: 1,
                ..AuditRecord::default()
            };
            let hash = chain::hash(&previous, &record);
            record.hash = hash.to_vec().into();
            let line = AuditLine { record, previous: Some(previous) };
            previous = hash;
            line
        };
        (1..=count).map(line).collect()
    }

    #[test]
    fn a_record_survives_a_round_trip() {
        let lines = lines(2);
        expect![[r#"
            {"sequence":1,"time":"2021-05-21T18:37:36.072157Z","index":11,"principal":"robot:\"r\"","peer":"10.0.0.1:4711","rpc":"/license_v2.API/AddCluster","resource":"cluster:ü","outcome":"ok","request_id":"r1","count":1,"previous":"0000000000000000000000000000000000000000000000000000000000000000","hash":"308c8e9043392377af844435a130ed89e360defcea81d716c3c130b276023a83"}
            {"sequence":2,"time":"2021-05-21T18:37:36.072158Z","index":12,"principal":"robot:\"r\"","peer":"10.0.0.1:4711","rpc":"/license_v2.API/AddCluster","resource":"cluster:ü","outcome":"refused","refusal":"NOT_AUTHORIZED","request_id":"r2","count":1,"previous":"308c8e9043392377af844435a130ed89e360defcea81d716c3c130b276023a83","hash":"97719a8cd160dc88254ab0e51a0d8656dbf1f90430a172d60f63f39dfcaa6c68"}
        "#]].assert_eq(&format!("{}{}", lines[0].text(), lines[1].text()));
        for line in lines {
            assert_eq!(AuditLine::read(&line.text()).unwrap(), line);
        }
    }

    #[test]
    fn every_changed_byte_is_detected() {
        let line = &lines(1)[0];
        let text = line.text();
        for at in 0..text.len() - 1 {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let Ok(changed) = String::from_utf8(bytes) else { continue };
            if let Ok(read) = AuditLine::read(&changed) {
                assert_ne!(&read, line, "{changed}");
            }
        }
    }

    #[test]
    fn other_json_formats_and_unknown_fields_are_rejected() {
        let text = lines(1)[0].text();
        assert!(matches!(AuditLine::read(&text.replace(',', ", ")), Err(AuditLineError::Format)));
        assert!(matches!(
            AuditLine::read(&text.replace('{', "{\"x\":1,")),
            Err(AuditLineError::Json(_))
        ));
        assert!(matches!(
            AuditLine::read(&text.replace("\"ok\"", "\"no\"")),
            Err(AuditLineError::Format)
        ));
        assert!(AuditLine::read("").is_err());
    }
}
