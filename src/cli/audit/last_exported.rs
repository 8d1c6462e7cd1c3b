//! The record with which an archive ends. An export must continue it, or the archive would silently lack
//! records: a restore gives their numbers to new ones.

use std::str::FromStr;

use muster_replica::audit::AuditLine;
use muster_state::audit::chain::ChainLink;
use muster_state::secret::Digest;

use crate::output::{Exit, Failure};

#[derive(Clone, Copy, Debug)]
pub(super) struct LastExported {
    pub(super) sequence: u64,
    hash: Option<Digest>,
}

impl FromStr for LastExported {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<LastExported, &'static str> {
        const INVALID: &str = "is not of the form SEQUENCE or SEQUENCE:HASH";
        let (sequence, hash) = text.split_once(':').map_or((text, None), |(a, b)| (a, Some(b)));
        let digest = |hash| hex::decode(hash).ok().and_then(|it| Digest::try_from(it).ok());
        Ok(LastExported {
            sequence: sequence.parse().map_err(|_| INVALID)?,
            hash: hash.map(|hash| digest(hash).ok_or(INVALID)).transpose()?,
        })
    }
}

impl LastExported {
    /// `anchor` is the record that precedes the server's chain.
    pub(super) fn check_start(self, anchor: ChainLink) -> Result<(), Failure> {
        if self.sequence > 0 && anchor.sequence > self.sequence {
            return Err(
                self.failure("the retention has removed it and later records from the hash chain")
            );
        }
        Ok(())
    }

    pub(super) fn check_successor(self, lines: &[AuditLine]) -> Result<(), Failure> {
        let next = lines.first().filter(|line| line.record.sequence - 1 == self.sequence);
        next.and_then(|line| line.previous).map_or(Ok(()), |hash| self.check_hash(hash))
    }

    /// `last` is the newest record of the server.
    pub(super) fn check_end(self, last: ChainLink) -> Result<(), Failure> {
        if last.sequence < self.sequence {
            return Err(self.failure("the log ends earlier, as after a restore"));
        }
        if last.sequence == self.sequence { self.check_hash(last.hash) } else { Ok(()) }
    }

    fn check_hash(self, stored: Digest) -> Result<(), Failure> {
        if self.hash.is_some_and(|hash| hash != stored) {
            return Err(
                self.failure("the log has another record with this number, as after a restore")
            );
        }
        Ok(())
    }

    fn failure(self, cause: &str) -> Failure {
        Failure::new(format!("cannot continue after record {}", self.sequence))
            .cause(cause)
            .hint("keep the archive, and begin a new one: muster audit export, without --after")
            .exit(Exit::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use muster_log::AuditRecord;

    use super::*;

    #[test]
    fn only_the_same_record_is_continued() {
        let link = |sequence, byte| ChainLink { sequence, hash: [byte; 32] };
        let next = |byte| AuditLine {
            record: AuditRecord { sequence: 8, ..AuditRecord::default() },
            previous: Some([byte; 32]),
        };
        let last: LastExported = format!("7:{}", "01".repeat(32)).parse().unwrap();
        assert!(last.check_start(link(7, 1)).is_ok() && last.check_start(link(8, 1)).is_err());
        assert!(
            last.check_successor(&[next(1)]).is_ok() && last.check_successor(&[next(2)]).is_err()
        );
        assert!(last.check_end(link(7, 1)).is_ok() && last.check_end(link(9, 2)).is_ok());
        assert!(last.check_end(link(7, 2)).is_err() && last.check_end(link(6, 1)).is_err());
    }
}
