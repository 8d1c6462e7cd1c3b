//! The hash chain of the audit records.
//!
//! A record's hash is SHA-256 over, in this order: the bytes `muster audit record 1` and a zero
//! byte; the 32 bytes of the previous record's hash (all zero for the first); sequence, time
//! (microseconds since the Unix epoch) and index, each as eight bytes, big-endian; principal, peer,
//! rpc, resource, refusal and request ID, each as its length in bytes (eight bytes, big-endian) and
//! its UTF-8; and the count as eight bytes, big-endian.
//!
//! A record without an effect continues with the byte 1. One with roles continues with the byte 2, and for each
//! change with the byte 1 for a gain or 0 for a loss, and with three lists: the roles, the principals, and the
//! place alone. A list is the number of its texts, as eight bytes, and the texts as above.

use muster_log::AuditRecord;
use muster_system::saturating_cast;
use sha2::{Digest as _, Sha256};

use crate::secret;
use crate::secret::Digest;

const DOMAIN: &[u8] = b"muster audit record 1\0";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChainLink {
    /// 0 before the first record.
    pub sequence: u64,
    /// All zero before the first record.
    pub hash: Digest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    #[error("record {found} follows where record {expected} must")]
    Sequence {
        expected: u64,
        /// Sequence number of the record.
        found: u64,
    },
    /// This record or a previous one was changed.
    #[error("record {0} does not have the hash that its content and the record before it give")]
    Hash(u64),
}

impl ChainError {
    pub fn sequence(self) -> u64 {
        match self {
            ChainError::Sequence { found, .. } => found,
            ChainError::Hash(sequence) => sequence,
        }
    }
}

impl ChainLink {
    /// The hash is taken from the record, not verified.
    pub fn of(record: &AuditRecord) -> ChainLink {
        let hash = Digest::try_from(record.hash.as_ref()).unwrap_or_default();
        ChainLink { sequence: record.sequence, hash }
    }

    /// Verifies that `record` continues the chain, and returns its link. Fails if the sequence
    /// number or the hash is wrong.
    pub fn verify_next(self, record: &AuditRecord) -> Result<ChainLink, ChainError> {
        let expected = self.sequence.saturating_add(1);
        if record.sequence != expected {
            return Err(ChainError::Sequence { expected, found: record.sequence });
        }
        let next = ChainLink::of(record);
        if record.hash.len() == 32 && secret::is_same(&next.hash, &hash(&self.hash, record)) {
            Ok(next)
        } else {
            Err(ChainError::Hash(record.sequence))
        }
    }
}

pub fn hash(previous: &Digest, record: &AuditRecord) -> Digest {
    let AuditRecord { sequence, time_us, index, count, .. } = record;
    let texts = [
        &record.principal,
        &record.peer,
        &record.rpc,
        &record.resource,
        &record.refusal,
        &record.request_id,
    ];
    let mut hash = Sha256::new().chain_update(DOMAIN).chain_update(previous);
    for number in [sequence, time_us, index] {
        hash.update(number.to_be_bytes());
    }
    for text in texts {
        add_text(&mut hash, text);
    }
    hash.update(count.to_be_bytes());

    if record.has_no_effect {
        hash.update([1]);
    }
    if let Some(roles) = &record.roles {
        hash.update([2]);
        for change in &roles.changes {
            hash.update([u8::from(change.is_gain)]);
            for list in [
                change.roles.as_slice(),
                change.principals.as_slice(),
                std::slice::from_ref(&change.place),
            ] {
                hash.update(saturating_cast::<u64>(list.len()).to_be_bytes());
                for text in list {
                    add_text(&mut hash, text);
                }
            }
        }
    }
    hash.finalize().into()
}

fn add_text(hash: &mut Sha256, text: &str) {
    hash.update(saturating_cast::<u64>(text.len()).to_be_bytes());
    hash.update(text);
}

/// Whether a restore lies between two consecutive records, because it makes the log index jump.
pub fn is_restore_between(earlier_index: u64, later_index: u64) -> bool {
    const JUMP_MIN: u64 = 1 << 34;
    later_index.saturating_sub(earlier_index) >= JUMP_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> AuditRecord {
        AuditRecord {
            sequence: 1,
            time_us: 2,
            index: 3,
            principal: "robot:a".into(),
            peer: "127.0.0.1:4".into(),
            rpc: "/license_v2.API/AddCluster".into(),
            resource: "cluster:c".into(),
            refusal: String::new(),
            request_id: "r".into(),
            count: 1,
            ..AuditRecord::default()
        }
    }

    #[test]
    fn hash_input_format_is_stable() {
        // Computed by another program from the description above.
        assert_eq!(
            hex::encode(hash(&[0; 32], &record())),
            "61e910ed81ce02589f917c25b6256b256aa625c890428f1be4dada794a13db48"
        );
    }

    #[test]
    fn hash_covers_all_fields_and_the_previous_hash() {
        let plain = hash(&[0; 32], &record());
        let changes: [fn(&mut AuditRecord); 12] = [
            |it| it.has_no_effect = true,
            |it| it.roles = Some(muster_log::RoleChanges::default()),
            |it| it.sequence = 9,
            |it| it.time_us = 9,
            |it| it.index = 9,
            |it| it.principal.push('x'),
            |it| it.peer.push('x'),
            |it| it.rpc.push('x'),
            |it| it.resource.push('x'),
            |it| it.refusal.push('x'),
            |it| it.request_id.push('x'),
            |it| it.count = 9,
        ];
        for change in changes {
            let mut changed = record();
            change(&mut changed);
            assert_ne!(hash(&[0; 32], &changed), plain, "{changed:?}");
        }
        assert_ne!(hash(&[1; 32], &record()), plain);
        let mut traded = record();
        traded.principal = "robot:a1".into();
        traded.peer = "27.0.0.1:4".into();
        assert_ne!(hash(&[0; 32], &traded), plain);
    }

    #[test]
    fn chain_rejects_wrong_sequence_and_wrong_hash() {
        let mut first = record();
        first.hash = hash(&[0; 32], &first).to_vec().into();
        let link = ChainLink::default().verify_next(&first).unwrap();
        assert_eq!(link.verify_next(&first), Err(ChainError::Sequence { expected: 2, found: 1 }));
        let mut second = AuditRecord { sequence: 2, ..record() };
        second.hash = hash(&[7; 32], &second).to_vec().into();
        assert_eq!(link.verify_next(&second), Err(ChainError::Hash(2)));
        second.hash = hash(&link.hash, &second).to_vec().into();
        assert_eq!(link.verify_next(&second).map(|link| link.sequence), Ok(2));
    }
}
