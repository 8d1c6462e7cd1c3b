//! `muster audit verify`: verifies the hash chain of a server or of an exported file.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use clap::Args;
use muster_base::runtime::clock;
use muster_log::AuditRecord;
use muster_proto::v1::ExportAuditRequest;
use muster_replica::audit;
use muster_replica::audit::AuditLine;
use muster_state::audit::chain::{ChainLink, is_restore_between};
use muster_state::secret::Digest;
use serde::Serialize;

use super::export_stream::ExportStream;
use crate::client::connect::Invocation;
use crate::client::remote::Remote;
use crate::output::{Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Verify this file, from `muster audit export` or `--audit-file`, instead of a server.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// `SEQUENCE:HASH` of an earlier verification; the record must still have this hash.
    #[arg(long, value_name = "RECORD", value_parser = link)]
    expect: Vec<Expected>,
    #[command(flatten)]
    remote: Remote,
}

/// The hash of a record, known from an earlier verification.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expected(ChainLink);

/// What a verification has found on its way.
#[derive(Default)]
struct Seen {
    /// The records with the expected numbers.
    links: Vec<ChainLink>,
    /// The first record after each restore.
    restores: Vec<AuditRecord>,
    last_index: Option<u64>,
}

impl Expected {
    /// Whether the chain starts after this record.
    fn precedes(&self, chain: &audit::VerifiedChain) -> bool {
        self.0.sequence < chain.anchor.sequence
    }
}

impl Verify {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let found = match &self.file {
            Some(path) => self.verify_file(path)?,
            None => self.verify_server(invocation).await?,
        };
        self.remote.output.print(|| format_result(&found), || result_json(&found))?;

        // It is no success either: somebody who rewrites the log could claim that it starts later.
        let Some(Expected(early)) = self.expect.iter().find(|it| it.precedes(&found)) else {
            return Ok(());
        };
        let first = found.anchor.sequence + 1;
        let (cause, hint) = match self.file {
            Some(_) => (
                format!("the file starts later, with record {first}"),
                "if the file should have that record, its beginning was cut off; otherwise verify the earlier file",
            ),
            None => (
                format!("the retention has removed the records before {first} from the hash chain"),
                "verify more often, raise --audit-records, or verify an export that has this record",
            ),
        };
        let what =
            format!("the hash chain is intact, but record {} cannot be checked", early.sequence);
        Err(Failure::new(what).cause(cause).hint(hint).exit(Exit::Degraded))
    }

    fn verify_file(&self, path: &Path) -> Result<audit::VerifiedChain, Failure> {
        let what = format!("the audit log in {} is incomplete or modified", path.display());
        let file = File::open(path).map_err(|error| {
            Failure::new(format!("cannot open {}", path.display())).caused_by(&error)
        })?;
        // The file is read a second time for `--expect`, because it may be too large for the
        // memory.
        let found = audit::verify(BufReader::new(&file)).map_err(|error| match error {
            audit::VerifyError::Restored { .. } => {
                Failure::new(format!("{} continues across a restore", path.display()))
                    .caused_by(&error)
                    .hint("the lines before it are intact: verify the rest as a file of its own")
                    .exit(Exit::Degraded)
            }
            _ => Failure::new(&what).caused_by(&error).exit(Exit::Damaged),
        })?;
        let mut seen = Seen::default();
        if !self.expect.is_empty() {
            let file = File::open(path).map_err(|error| Failure::new(&what).caused_by(&error))?;
            let lines = BufReader::new(file).lines().map_while(Result::ok);
            for line in lines.filter_map(|line| AuditLine::read(&line).ok()) {
                self.note(&mut seen, &line.record);
            }
        }
        seen.links.push(found.anchor);
        self.check_expected(&what, &found, &seen)?;
        Ok(found)
    }

    async fn verify_server(
        &self,
        invocation: &Invocation,
    ) -> Result<audit::VerifiedChain, Failure> {
        let server = self.remote.connect(invocation).await?;
        let what = format!("the audit log of {} is incomplete or modified", server.address);
        let mut export = ExportStream::start(&server, ExportAuditRequest::default()).await?;
        let mut found =
            audit::VerifiedChain { anchor: export.last, last: export.last, ..<_>::default() };
        let mut seen = Seen { links: vec![export.last], ..Seen::default() };
        while let Some(lines) = export.next(&server).await? {
            for line in lines {
                found.last = found
                    .last
                    .verify_next(&line.record)
                    .map_err(|error| Failure::new(&what).caused_by(&error).exit(Exit::Damaged))?;
                found.records += 1;
                self.note(&mut seen, &line.record);
            }
        }
        self.check_expected(&what, &found, &seen)?;
        Ok(found)
    }

    fn note(&self, seen: &mut Seen, record: &AuditRecord) {
        if self.expect.iter().any(|expected| expected.0.sequence == record.sequence) {
            seen.links.push(ChainLink::of(record));
        }
        let earlier = seen.last_index.replace(record.index);
        if earlier.is_some_and(|earlier| is_restore_between(earlier, record.index)) {
            seen.restores.push(record.clone());
        }
    }

    fn check_expected(
        &self,
        what: &str,
        chain: &audit::VerifiedChain,
        seen: &Seen,
    ) -> Result<(), Failure> {
        for Expected(expected) in self.expect.iter().filter(|it| !it.precedes(chain)) {
            let sequence = expected.sequence;
            let text = match seen.links.iter().find(|link| link.sequence == sequence) {
                Some(link) if link == expected => continue,
                Some(link) => format!("record {sequence} has the hash {}", hex::encode(link.hash)),
                None => format!("record {sequence} is missing"),
            };
            let Some(restore) = seen.restores.iter().rfind(|first| first.sequence <= sequence)
            else {
                return Err(Failure::new(what).cause(text).exit(Exit::Damaged));
            };
            let first = restore.sequence;
            let time = clock::rfc3339(restore.time_us);
            return Err(Failure::new(format!("the log was restored before {time}, and has other records from {first} on"))
                .cause(text)
                .hint("if you noted the record before that restore, this explains it; otherwise the log was modified")
                .exit(Exit::Degraded));
        }
        Ok(())
    }
}

fn link(text: &str) -> Result<Expected, String> {
    let invalid = || "is not of the form SEQUENCE:HASH".to_owned();
    let (sequence, hash) = text.split_once(':').ok_or_else(invalid)?;
    let sequence = sequence.parse().map_err(|_| invalid())?;
    let hash =
        hex::decode(hash).ok().and_then(|it| Digest::try_from(it).ok()).ok_or_else(invalid)?;
    Ok(Expected(ChainLink { sequence, hash }))
}

fn format_result(found: &audit::VerifiedChain) -> String {
    let mut text = match found.records {
        0 => "no records\n".to_owned(),
        count => format!(
            "verified {count} records, {} to {}\n",
            found.anchor.sequence + 1,
            found.last.sequence
        ),
    };
    if found.unchained > 0 {
        let _ = writeln!(
            text,
            "not verified: {} earlier records that have left the hash chain",
            found.unchained
        );
    }
    let hash = hex::encode(found.last.hash);
    let _ = writeln!(text, "store this elsewhere, for --expect: {}:{hash}", found.last.sequence);
    text
}

#[derive(Serialize)]
struct ChainJson {
    records: u64,
    unchained: u64,
    anchor: LinkJson,
    last: LinkJson,
}

#[derive(Serialize)]
struct LinkJson {
    sequence: u64,
    hash: String,
}

fn result_json(found: &audit::VerifiedChain) -> ChainJson {
    let link = |link: ChainLink| LinkJson { sequence: link.sequence, hash: hex::encode(link.hash) };
    ChainJson {
        records: found.records,
        unchained: found.unchained,
        anchor: link(found.anchor),
        last: link(found.last),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_records_have_a_sequence_and_a_hash() {
        let hash = "ab".repeat(32);
        assert_eq!(link(&format!("7:{hash}")).unwrap().0.sequence, 7);
        for bad in ["", "7", &hash, "7:ab", &format!("x:{hash}")] {
            assert!(link(bad).is_err(), "{bad}");
        }
    }
}
