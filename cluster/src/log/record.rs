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

pub(super) fn put_checkpoint(metadata: &LogMetadata, out: &mut Vec<u8>) -> Result<(), LogError> {
    out.push(CHECKPOINT);
    put_entry_id(metadata.compacted, out);
    put_number(metadata.last, out);
    put_hard_state(metadata.hard_state, out);
    match &metadata.conf {
        None => out.push(0),
        Some(conf) => {
            out.push(1);
            put_blob(conf, out)?;
        }
    }
    Ok(())
}

pub(super) fn put_batch(batch: &LogBatch, out: &mut Vec<u8>) -> Result<(), LogError> {
    if let Some(id) = batch.reset {
        out.push(RESET);
        put_entry_id(id, out);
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
pub(super) fn decode(input: &mut &[u8]) -> Option<WalRecord> {
    let [tag] = take(input)?;
    Some(match tag {
        CHECKPOINT => WalRecord::Checkpoint(LogMetadata {
            compacted: entry_id(input)?,
            last: number(input)?,
            hard_state: hard_state(input)?,
            conf: match take(input)? {
                [0] => None,
                [1] => Some(Bytes::copy_from_slice(length_prefixed(input)?)),
                _ => return None,
            },
        }),
        RESET => WalRecord::Reset(entry_id(input)?),
        ENTRY => {
            let EntryId { index, term } = entry_id(input)?;
            let [kind] = take(input)?;
            let context = Bytes::copy_from_slice(length_prefixed(input)?);
            let data = Bytes::copy_from_slice(length_prefixed(input)?);
            WalRecord::Entry(LogEntry { index, term, kind, data, context })
        }
        HARD_STATE => WalRecord::HardState(hard_state(input)?),
        CONF => WalRecord::Conf(Bytes::copy_from_slice(length_prefixed(input)?)),
        COMPACT => WalRecord::Compact(entry_id(input)?),
        _ => return None,
    })
}

fn put_number(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&number.to_le_bytes());
}

fn put_entry_id(id: EntryId, out: &mut Vec<u8>) {
    put_number(id.index, out);
    put_number(id.term, out);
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

fn entry_id(input: &mut &[u8]) -> Option<EntryId> {
    Some(EntryId { index: number(input)?, term: number(input)? })
}

fn hard_state(input: &mut &[u8]) -> Option<HardState> {
    Some(HardState { term: number(input)?, vote: number(input)?, commit: number(input)? })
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
