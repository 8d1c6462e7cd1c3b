//! The file format of snapshots.
//!
//! A file is a magic number of 8 bytes, a header frame with the metadata, one frame per chunk and a
//! trailer frame. A frame is kind u8, length u32, content, CRC32C; all little endian. The CRC
//! includes the number of the frame, so reordered or missing frames are detected. The trailer
//! contains the number of chunks, their total size and their digest; nothing may follow it.

use std::io::{self, Read, Write};

use bytes::Bytes;

use super::meta::SnapshotDigest;
use super::{MAX_CHUNK, SnapshotMeta};

/// The last byte is the format version.
const MAGIC: &[u8; 8] = b"MUSTSNP\x01";
const HEADER: u8 = 1;
const CHUNK: u8 = 2;
const TRAILER: u8 = 3;

#[derive(Debug)]
pub(super) enum SnapshotFrameError {
    Io(io::Error),
    Corrupt(String),
}

impl From<io::Error> for SnapshotFrameError {
    fn from(error: io::Error) -> SnapshotFrameError {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            corrupt("it is truncated")
        } else {
            SnapshotFrameError::Io(error)
        }
    }
}

fn corrupt(what: &str) -> SnapshotFrameError {
    SnapshotFrameError::Corrupt(what.to_owned())
}

pub(super) struct FrameWriter<W> {
    out: W,
    number: u64,
    digest: SnapshotDigest,
}

impl<W: Write> FrameWriter<W> {
    pub(super) fn write_header(out: W, meta: &SnapshotMeta) -> io::Result<FrameWriter<W>> {
        let mut writer = FrameWriter { out, number: 0, digest: SnapshotDigest::default() };
        writer.out.write_all(MAGIC)?;
        let undigested = SnapshotMeta { digest: 0, ..meta.clone() };
        writer.frame(HEADER, &undigested.encode())?;
        Ok(writer)
    }

    /// The caller checks that the chunk is at most [`MAX_CHUNK`] long.
    pub(super) fn chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.digest.add(chunk);
        self.frame(CHUNK, chunk)
    }

    /// Writes the trailer; returns the output and the digest of the chunks.
    pub(super) fn finish(mut self) -> io::Result<(W, SnapshotDigest)> {
        let mut tail = Vec::new();
        tail.extend_from_slice(&self.digest.records.to_le_bytes());
        tail.extend_from_slice(&self.digest.bytes.to_le_bytes());
        tail.extend_from_slice(&self.digest.crc.to_le_bytes());
        self.frame(TRAILER, &tail)?;
        Ok((self.out, self.digest))
    }

    fn frame(&mut self, kind: u8, content: &[u8]) -> io::Result<()> {
        let length = u32::try_from(content.len()).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, "a frame larger than 4 GiB")
        })?;
        self.out.write_all(&[kind])?;
        self.out.write_all(&length.to_le_bytes())?;
        self.out.write_all(content)?;
        self.out.write_all(&checksum(self.number, kind, content).to_le_bytes())?;
        self.number += 1;
        Ok(())
    }
}

pub(super) struct FrameReader<R> {
    input: R,
    number: u64,
    digest: SnapshotDigest,
}

impl<R: Read> FrameReader<R> {
    /// Reads the header; the digest in the metadata is not known yet.
    pub(super) fn read_header(
        mut input: R,
    ) -> Result<(FrameReader<R>, SnapshotMeta), SnapshotFrameError> {
        let magic: [u8; 8] = array(&mut input)?;
        if &magic != MAGIC {
            return Err(corrupt(
                "it is not a snapshot, or its format is not supported by this release",
            ));
        }
        let mut reader = FrameReader { input, number: 0, digest: SnapshotDigest::default() };
        let (kind, head) = reader.frame()?;
        if kind != HEADER {
            return Err(corrupt("its header is missing"));
        }
        let meta = SnapshotMeta::decode(&head)
            .map_err(|error| SnapshotFrameError::Corrupt(error.to_string()))?;
        Ok((reader, meta))
    }

    /// The next chunk; `None` after the whole file was read and verified.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, SnapshotFrameError> {
        match self.frame()? {
            (CHUNK, chunk) => {
                self.digest.add(&chunk);
                Ok(Some(chunk.into()))
            }
            (TRAILER, tail) => {
                self.verify(&tail)?;
                Ok(None)
            }
            (kind, _) => Err(SnapshotFrameError::Corrupt(format!(
                "frame {} has the unknown kind {kind}",
                self.number
            ))),
        }
    }

    pub(super) fn digest(&self) -> SnapshotDigest {
        self.digest
    }

    fn verify(&mut self, mut tail: &[u8]) -> Result<(), SnapshotFrameError> {
        let found = SnapshotDigest {
            records: u64::from_le_bytes(array(&mut tail)?),
            bytes: u64::from_le_bytes(array(&mut tail)?),
            crc: u32::from_le_bytes(array(&mut tail)?),
        };
        if found != self.digest || !tail.is_empty() {
            return Err(corrupt("its chunks do not match the totals at the end of the file"));
        }
        if self.input.read(&mut [0])? != 0 {
            return Err(corrupt("there is data after its trailer"));
        }
        Ok(())
    }

    fn frame(&mut self) -> Result<(u8, Vec<u8>), SnapshotFrameError> {
        let [kind]: [u8; 1] = array(&mut self.input)?;
        let length = u32::from_le_bytes(array(&mut self.input)?) as usize;
        if length > MAX_CHUNK {
            return Err(SnapshotFrameError::Corrupt(format!(
                "frame {} has an invalid length of {length} bytes",
                self.number
            )));
        }
        let mut content = vec![0; length];
        self.input.read_exact(&mut content)?;
        if u32::from_le_bytes(array(&mut self.input)?) != checksum(self.number, kind, &content) {
            return Err(SnapshotFrameError::Corrupt(format!(
                "frame {} has a wrong checksum",
                self.number
            )));
        }
        self.number += 1;
        Ok((kind, content))
    }
}

fn array<const N: usize>(input: &mut impl Read) -> Result<[u8; N], SnapshotFrameError> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn checksum(number: u64, kind: u8, content: &[u8]) -> u32 {
    let place = crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), &[kind]);
    crc32c::crc32c_append(place, content)
}
