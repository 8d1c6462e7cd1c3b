//! Rules out whole blocks of records for a search. Decoding a block costs several times as much as
//! this look at its bytes.

use memchr::memmem::Finder;
use prost::Message as _;

/// What each record that a search wants has. By default, every block may have such a record.
#[derive(Default)]
pub struct BlockFilter {
    /// In lower case.
    texts: Vec<Finder<'static>>,
    needs_refusal: bool,
}

impl BlockFilter {
    /// The `texts` may be in any field, and in any case.
    pub fn new(texts: &[&str], needs_refusal: bool) -> Self {
        // The bytes of other letters depend on their case.
        let texts = texts.iter().filter(|text| !text.is_empty() && text.is_ascii());
        let texts = texts.map(|text| Finder::new(&text.to_ascii_lowercase()).into_owned());
        Self { texts: texts.collect(), needs_refusal }
    }

    /// `encoded` is a message `AuditRecords`.
    pub(super) fn may_match(&self, encoded: &[u8]) -> bool {
        self.has_texts(encoded) && (!self.needs_refusal || has_refusal(encoded))
    }

    fn has_texts(&self, encoded: &[u8]) -> bool {
        if self.texts.is_empty() {
            return true;
        }
        let lowercase = encoded.to_ascii_lowercase();
        self.texts.iter().all(|text| text.find(&lowercase).is_some())
    }
}

fn has_refusal(encoded: &[u8]) -> bool {
    let merged = MergedRecords::decode(encoded).ok().and_then(|it| it.records);
    merged.is_some_and(|it| !it.refusal.is_empty())
}

/// Reads `AuditRecords` as if its list were one message, into which protobuf merges all records.
#[derive(prost::Message)]
struct MergedRecords {
    #[prost(message, optional, tag = "1")]
    records: Option<Outcome>,
}

/// The only field of an `AuditRecord` that is decoded.
#[derive(prost::Message)]
struct Outcome {
    #[prost(string, tag = "8")]
    refusal: String,
}
