//! The records in the blocks, little endian.

use bytes::Bytes;

use super::entry_table::LogMetadata;
use super::fields::{length_prefixed, number, take};
use super::{EntryId, HardState, LogBatch, LogEntry, LogError};

const CHECKPOINT: u8 = 1;
const RESET: u8 = 2;
const ENTRY: u8 = 3;
const HARD_STATE: u8 = 4;
const CONF: u8 = 5;
const COMPACT: u8 = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WalRecord {
    /// A checkpoint: the state before this commit. The first record of an extent in which a commit
    /// starts.
    Checkpoint(LogMetadata),
    Reset(EntryId),
    /// Replaces all entries from its index.
    Entry(LogEntry),
    HardState(HardState),
    Conf(Bytes),
    Compact(EntryId),
}

pub(super) fn put_checkpoint(base: &LogMetadata, out: &mut Vec<u8>) -> Result<(), LogError> {
    out.push(CHECKPOINT);
    put_entry_id(base.compacted, out);
    put_number(base.last, out);
    put_hard_state(base.hard_state, out);
    match &base.conf {
        None => out.push(0),
        Some(conf) => {
            out.push(1);
            put_blob(conf, out)?;
        }
    }
    Ok(())
}

pub(super) fn put_batch(batch: &LogBatch, out: &mut Vec<u8>) -> Result<(), LogError> {
    if let Some(mark) = batch.reset {
        out.push(RESET);
        put_entry_id(mark, out);
    }
    for entry in &batch.entries {
        out.push(ENTRY);
        put_entry_id(entry.id(), out);
        out.push(entry.kind);
        put_blob(&entry.context, out)?;
        put_blob(&entry.data, out)?;
    }
    if let Some(hard_state) = batch.hard_state {
        out.push(HARD_STATE);
        put_hard_state(hard_state, out);
    }
    if let Some(conf) = &batch.conf {
        out.push(CONF);
        put_blob(conf, out)?;
    }
    Ok(())
}

pub(super) fn put_compact(through: EntryId, out: &mut Vec<u8>) {
    out.push(COMPACT);
    put_entry_id(through, out);
}

/// Decodes the next record; `None` if it is invalid.
pub(super) fn decode(rest: &mut &[u8]) -> Option<WalRecord> {
    let [tag] = take(rest)?;
    Some(match tag {
        CHECKPOINT => WalRecord::Checkpoint(LogMetadata {
            compacted: entry_id(rest)?,
            last: number(rest)?,
            hard_state: hard_state(rest)?,
            conf: match take(rest)? {
                [0] => None,
                [1] => Some(Bytes::copy_from_slice(length_prefixed(rest)?)),
                _ => return None,
            },
        }),
        RESET => WalRecord::Reset(entry_id(rest)?),
        ENTRY => {
            let EntryId { index, term } = entry_id(rest)?;
            let [kind] = take(rest)?;
            let context = Bytes::copy_from_slice(length_prefixed(rest)?);
            let data = Bytes::copy_from_slice(length_prefixed(rest)?);
            WalRecord::Entry(LogEntry { index, term, kind, data, context })
        }
        HARD_STATE => WalRecord::HardState(hard_state(rest)?),
        CONF => WalRecord::Conf(Bytes::copy_from_slice(length_prefixed(rest)?)),
        COMPACT => WalRecord::Compact(entry_id(rest)?),
        _ => return None,
    })
}

fn put_number(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&number.to_le_bytes());
}

fn put_entry_id(mark: EntryId, out: &mut Vec<u8>) {
    put_number(mark.index, out);
    put_number(mark.term, out);
}

fn put_hard_state(hard_state: HardState, out: &mut Vec<u8>) {
    put_number(hard_state.term, out);
    put_number(hard_state.vote, out);
    put_number(hard_state.commit, out);
}

fn put_blob(blob: &[u8], out: &mut Vec<u8>) -> Result<(), LogError> {
    let length = u32::try_from(blob.len()).map_err(|_| LogError::InvalidOperation {
        what: "a record larger than 4 GiB".to_owned(),
    })?;
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(blob);
    Ok(())
}

fn entry_id(rest: &mut &[u8]) -> Option<EntryId> {
    Some(EntryId { index: number(rest)?, term: number(rest)? })
}

fn hard_state(rest: &mut &[u8]) -> Option<HardState> {
    Some(HardState { term: number(rest)?, vote: number(rest)?, commit: number(rest)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_truncated_ones_are_rejected() {
        let place = EntryId { index: 1, term: 2 };
        let hard_state = HardState { term: 3, vote: 4, commit: 5 };
        let conf = Bytes::from_static(b"conf");
        let entry = LogEntry {
            index: 2,
            term: 2,
            kind: 1,
            data: Bytes::from_static(b"data"),
            context: Bytes::from_static(b"context"),
        };
        let base = LogMetadata { compacted: place, last: 6, hard_state, conf: Some(conf.clone()) };
        let mut out = Vec::new();
        put_checkpoint(&base, &mut out).unwrap();
        let batch = LogBatch {
            reset: Some(place),
            entries: vec![entry.clone()],
            hard_state: Some(hard_state),
            conf: Some(conf.clone()),
            sync: true,
        };
        put_batch(&batch, &mut out).unwrap();
        put_compact(place, &mut out);
        let expected = [
            WalRecord::Checkpoint(base),
            WalRecord::Reset(place),
            WalRecord::Entry(entry),
            WalRecord::HardState(hard_state),
            WalRecord::Conf(conf),
            WalRecord::Compact(place),
        ];
        let mut rest = out.as_slice();
        for record in &expected {
            assert_eq!(decode(&mut rest).as_ref(), Some(record));
        }
        assert!(rest.is_empty());
        for length in 0..out.len() {
            let mut rest = &out[..length];
            let mut whole = 0;
            while decode(&mut rest).is_some() {
                whole += 1;
            }
            assert!(whole < expected.len(), "cut to {length}");
        }
    }
}
