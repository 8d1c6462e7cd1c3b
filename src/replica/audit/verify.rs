//! Verifies the hash chain of an exported audit log offline.

use std::io::{BufRead, Read as _};

use muster_state::audit::chain::{ChainError, ChainLink, is_restore_between};

use super::line::{AuditLine, AuditLineError};

/// A valid chain of audit records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifiedChain {
    /// The predecessor of the first record, as stated by that record.
    pub anchor: ChainLink,
    pub last: ChainLink,
    /// The number of records.
    pub records: u64,
    /// The number of records before the chain, which cannot be verified.
    pub unchained: u64,
}

/// Why verification failed. Lines are counted from 1.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("cannot read the file")]
    Io(#[from] std::io::Error),
    #[error("line {line}, after record {after}")]
    Line {
        line: u64,
        /// The last valid record; 0 for none.
        after: u64,
        source: AuditLineError,
    },
    #[error("line {line}")]
    Broken { line: u64, source: ChainError },
    #[error("line {line} is longer than any audit record")]
    TooLong { line: u64 },
    /// The record states another predecessor than the previous record.
    #[error("line {line}: record {sequence} does not follow the previous record in the hash chain")]
    Previous { line: u64, sequence: u64 },
    #[error(
        "line {line}: record {sequence} is from after a restore, which has used its number again"
    )]
    Restored { line: u64, sequence: u64 },
}

/// Far more than the longest record has, even if all its characters are escaped.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Verifies a file of audit records up to the first invalid line.
pub fn verify(mut file: impl BufRead) -> Result<VerifiedChain, VerifyError> {
    let mut found = VerifiedChain::default();
    let mut last_index = 0;
    for number in 1.. {
        let mut text = String::new();
        match file.by_ref().take(LINE_BYTES_MAX).read_line(&mut text)? {
            0 => break,
            bytes if u64::try_from(bytes) == Ok(LINE_BYTES_MAX) => {
                return Err(VerifyError::TooLong { line: number });
            }
            _ => (),
        }
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() {
            continue;
        }

        let line = AuditLine::read(text).map_err(|source| VerifyError::Line {
            line: number,
            after: found.last.sequence,
            source,
        })?;
        let sequence = line.record.sequence;
        let Some(previous) = line.previous else {
            if found.records > 0 {
                return Err(VerifyError::Previous { line: number, sequence });
            }
            found.unchained += 1;
            continue;
        };

        if found.records == 0 {
            // Record 1 has no predecessor.
            let before = sequence.saturating_sub(1);
            let hash = if before == 0 { ChainLink::default().hash } else { previous };
            found.anchor = ChainLink { sequence: before, hash };
            found.last = found.anchor;
        }
        let earlier_index = std::mem::replace(&mut last_index, line.record.index);
        if previous != found.last.hash {
            if found.records > 0 && is_restore_between(earlier_index, last_index) {
                return Err(VerifyError::Restored { line: number, sequence });
            }
            return Err(VerifyError::Previous { line: number, sequence });
        }
        found.last = found
            .last
            .verify_next(&line.record)
            .map_err(|source| VerifyError::Broken { line: number, source })?;
        found.records += 1;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::super::line::tests::lines;
    use super::*;

    fn texts(count: u64) -> Vec<String> {
        lines(count).iter().map(AuditLine::text).collect()
    }

    fn error_message(texts: &[String]) -> String {
        let mut messages = Vec::new();
        let error = verify(texts.concat().as_bytes()).unwrap_err();
        let mut next: Option<&dyn std::error::Error> = Some(&error);
        while let Some(error) = next {
            messages.push(error.to_string());
            next = error.source();
        }
        messages.join(": ")
    }

    #[test]
    fn complete_and_partial_exports_are_valid() {
        let texts = texts(5);
        let all = verify(texts.concat().as_bytes()).unwrap();
        assert_eq!((all.records, all.anchor, all.last.sequence), (5, ChainLink::default(), 5));
        let rest = verify(texts[3..].concat().as_bytes()).unwrap();
        assert_eq!((rest.records, rest.anchor.sequence, rest.last), (2, 3, all.last));
        assert_eq!(verify(&b""[..]).unwrap().records, 0);
    }

    #[test]
    fn changed_missing_and_duplicated_records_are_reported() {
        let lines = texts(5);
        let mut changed = lines.clone();
        changed[2] = changed[2].replace("AddCluster", "SubCluster");
        assert_eq!(
            error_message(&changed),
            "line 3: record 3 does not have the hash that its content and the record before it give"
        );
        let mut left_out = lines.clone();
        left_out.remove(2);
        assert_eq!(
            error_message(&left_out),
            "line 3: record 4 does not follow the previous record in the hash chain"
        );
        let mut doubled = lines.clone();
        doubled.insert(2, lines[1].clone());
        assert_eq!(
            error_message(&doubled),
            "line 3: record 2 does not follow the previous record in the hash chain"
        );
        let mut torn = lines.clone();
        torn[4].truncate(40);
        assert!(error_message(&torn).starts_with("line 5, after record 4: not an audit record"));
        // A first record that states a predecessor.
        let foreign = lines[0].replace(&"0".repeat(64), &"1".repeat(64));
        assert_eq!(
            error_message(&[foreign]),
            "line 1: record 1 does not follow the previous record in the hash chain"
        );
    }
}
