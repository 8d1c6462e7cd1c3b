//! Valid samples and mutations for fuzz targets.
//!
//! The input of a target is a [`Mutation`]: the index of a valid sample and a few edits. So even
//! random inputs pass checks of magic numbers and lengths.

use std::fs;
use std::path::{Path, PathBuf};

use bolero::TypeGenerator;

/// A valid sample and edits.
#[derive(Clone, Debug, TypeGenerator)]
pub struct Mutation {
    sample: u16,
    edits: Vec<Edit>,
}

/// One edit. Offsets are modulo the length.
#[derive(Clone, Debug, TypeGenerator)]
enum Edit {
    Flip(u32, u8),
    Set(u32, u8),
    Insert(u32, u8),
    Remove(u32, u8),
    Repeat(u32, u8),
    Swap(u32, u32),
    Truncate(u32),
    /// Replaces the rest with that of another sample.
    Splice(u32, u16),
}

/// More edits would leave too little of the sample.
const EDITS_MAX: usize = 8;

impl Mutation {
    pub fn unchanged(sample: u16) -> Mutation {
        Mutation { sample, edits: Vec::new() }
    }

    pub fn sample_index(&self) -> u16 {
        self.sample
    }

    /// Applies the edits to the sample; `samples` must not be empty.
    pub fn apply(&self, samples: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = sample_at(samples, self.sample).to_vec();
        for edit in self.edits.iter().take(EDITS_MAX) {
            edit.apply(&mut bytes, samples);
        }
        bytes
    }

    /// Flips one bit of a sample.
    pub fn flip_bit(&self, good: &[u8]) -> Vec<u8> {
        let mut bytes = good.to_vec();
        let (at, bit) = match self.edits.first() {
            Some(Edit::Flip(at, bit) | Edit::Set(at, bit)) => (*at, *bit),
            Some(Edit::Truncate(at) | Edit::Splice(at, _) | Edit::Swap(at, _)) => (*at, 0),
            Some(Edit::Insert(at, bit) | Edit::Remove(at, bit) | Edit::Repeat(at, bit)) => {
                (*at, *bit)
            }
            None => (u32::from(self.sample), 0),
        };
        let at = wrap_offset(at, bytes.len().max(1));
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= 1 << (bit % 8);
        }
        bytes
    }
}

impl Edit {
    fn apply(&self, bytes: &mut Vec<u8>, samples: &[Vec<u8>]) {
        let length = bytes.len();
        match *self {
            Edit::Flip(at, bit) => {
                if let Some(byte) = bytes.get_mut(wrap_offset(at, length.max(1))) {
                    *byte ^= 1 << (bit % 8);
                }
            }
            Edit::Set(at, to) => {
                if let Some(byte) = bytes.get_mut(wrap_offset(at, length.max(1))) {
                    *byte = to;
                }
            }
            Edit::Insert(at, byte) => bytes.insert(wrap_offset(at, length + 1), byte),
            Edit::Remove(at, count) => {
                let from = wrap_offset(at, length + 1);
                let to = length.min(from + usize::from(count));
                bytes.drain(from..to);
            }
            Edit::Repeat(at, count) => {
                let from = wrap_offset(at, length + 1);
                let to = length.min(from + usize::from(count));
                bytes.extend_from_within(from..to);
            }
            Edit::Swap(one, other) if length > 0 => {
                bytes.swap(wrap_offset(one, length), wrap_offset(other, length));
            }
            Edit::Swap(..) => {}
            Edit::Truncate(at) => bytes.truncate(wrap_offset(at, length + 1)),
            Edit::Splice(at, sample) => {
                let at = wrap_offset(at, length + 1);
                bytes.truncate(at);
                bytes.extend(sample_at(samples, sample).iter().skip(at));
            }
        }
    }
}

fn wrap_offset(at: u32, places: usize) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX) % places
}

fn sample_at(samples: &[Vec<u8>], which: u16) -> &[u8] {
    samples.get(usize::from(which) % samples.len().max(1)).map_or(&[], Vec::as_slice)
}

/// The samples in a folder, sorted by name.
///
/// # Panics
/// If there are none.
pub fn samples(kind: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("samples").join(kind);
    let mut files: Vec<PathBuf> = fs::read_dir(&folder)
        .expect("the samples are checked in")
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no samples in {}", folder.display());
    files.iter().map(|file| fs::read(file).expect("a sample can be read")).collect()
}
