//! Encrypts whole backups with the STREAM construction over AES-256-GCM. `docs/guides/backups.md`
//! describes the format.

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use muster_base::secrets::data_key::KEY_TEXT_BYTES_MIN;
use muster_base::secrets::entropy;
use muster_system::saturating_cast;
use sha2::{Digest as _, Sha256};

const MAGIC: &[u8] = b"MUSTENC";
const VERSION: u8 = 1;
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
const HEADER_BYTES: usize = MAGIC.len() + 1 + ID_BYTES + SALT_BYTES + CHECKSUM_BYTES;
const CHUNK_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error("it is encrypted with the backup key {0}: give that key with --backup-key-file")]
    NoKey(String),
    #[error(
        "it is encrypted with the backup key {needed}, not with {given}: add that key with \
         --backup-key-file"
    )]
    OtherKey { needed: String, given: String },
    #[error("its encryption has the format {0}, which needs a newer release")]
    NewerFormat(u8),
    #[error("the encrypted backup is damaged: {0}")]
    Damaged(&'static str),
    #[error("the cryptographic library failed")]
    Library,
}

impl From<CipherError> for io::Error {
    fn from(error: CipherError) -> io::Error {
        io::Error::other(error)
    }
}

pub(super) type Stream<'a> = Box<dyn Read + Send + 'a>;

#[derive(Clone)]
pub struct BackupKey {
    text: Arc<str>,
    /// Identifies the key without revealing it.
    id: [u8; ID_BYTES],
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupKey({})", hex::encode(self.id))
    }
}

impl BackupKey {
    /// Reads a key file. The error continues a sentence that starts with the file.
    pub fn read(path: &Path) -> Result<BackupKey, String> {
        const REMEDY: &str = "`openssl rand -hex 32` creates a key";
        let text = muster_text::read(path).map_err(|error| {
            if matches!(error, muster_text::TextError::Io(_)) {
                format!("cannot be read: {error}")
            } else {
                format!("cannot be read: {error}; {REMEDY}")
            }
        })?;
        let text = text.trim();
        if text.len() < KEY_TEXT_BYTES_MIN {
            return Err(format!("has fewer than {KEY_TEXT_BYTES_MIN} bytes: {REMEDY}"));
        }
        // An editor could change the line ends, and with them the key.
        if text.contains(['\n', '\r']) {
            return Err(format!("has several lines, but must contain only one key: {REMEDY}"));
        }
        Ok(BackupKey::from_text(text))
    }

    fn from_text(text: &str) -> BackupKey {
        let digest = Sha256::new().chain_update(b"muster backup key id 1\0").chain_update(text);
        let id = digest.finalize().first_chunk().copied().unwrap_or_default();
        BackupKey { text: text.into(), id }
    }

    /// The key of the one file that has this salt.
    fn file_key(&self, salt: &[u8]) -> Result<LessSafeKey, CipherError> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.text.as_bytes());
        let key = secret.expand(&[b"muster backup 1"], &AES_256_GCM);
        Ok(LessSafeKey::new(UnboundKey::from(key.map_err(|_| CipherError::Library)?)))
    }
}

/// The first key encrypts, and all decrypt. Without keys, backups are not encrypted.
#[derive(Clone, Debug, Default)]
pub struct BackupKeys(Vec<BackupKey>);

impl FromIterator<BackupKey> for BackupKeys {
    fn from_iter<I: IntoIterator<Item = BackupKey>>(keys: I) -> BackupKeys {
        BackupKeys(keys.into_iter().collect())
    }
}

impl BackupKeys {
    /// Reads the files of `--backup-key-file`. The error is a whole sentence.
    pub fn read(paths: &[PathBuf]) -> Result<BackupKeys, String> {
        let read = |path: &PathBuf| {
            if muster_text::is_content(&path.to_string_lossy()) {
                return Err("--backup-key-file must be the name of a file, not its content".into());
            }
            BackupKey::read(path).map_err(|what| format!("the key file {} {what}", path.display()))
        };
        paths.iter().filter(|path| !path.as_os_str().is_empty()).map(read).collect()
    }

    /// The ID of the key that encrypts.
    pub fn id(&self) -> Option<String> {
        self.0.first().map(|key| hex::encode(key.id))
    }

    /// The ID of the key of a file that starts with these bytes. `None` if it is not encrypted.
    pub fn id_in(file: &[u8]) -> Option<String> {
        file.strip_prefix(MAGIC)?.get(1..=ID_BYTES).map(hex::encode)
    }

    /// The stored form of `content`, which is unchanged without keys.
    pub(super) fn encrypting<'a>(&self, content: Stream<'a>) -> io::Result<Stream<'a>> {
        match self.0.first() {
            Some(key) => encrypting(key, &entropy::bytes(), content),
            None => Ok(content),
        }
    }

    /// The content of a stored file, and whether that was encrypted. An error may contain a [`CipherError`].
    pub(super) fn decrypting<'a>(&self, mut file: Stream<'a>) -> io::Result<(Stream<'a>, bool)> {
        let mut start = Vec::new();
        file.by_ref().take(saturating_cast(HEADER_BYTES)).read_to_end(&mut start)?;
        if !start.starts_with(MAGIC) {
            return Ok((Box::new(Cursor::new(start).chain(file)), false));
        }
        let header: [u8; HEADER_BYTES] =
            start.try_into().map_err(|_| CipherError::Damaged("it is truncated"))?;
        let key = self.file_key(&header)?;

        let open = move |nonce, chunk: &mut Vec<u8>| {
            let opened = key.open_in_place(nonce, Aad::from(&header), chunk);
            let length = opened
                .map_err(|_| CipherError::Damaged("a part of it was changed, moved or cut off"))?
                .len();
            chunk.truncate(length);
            Ok(())
        };
        Ok((Box::new(Chunks::new(file, CHUNK_BYTES + TAG_BYTES, open)), true))
    }

    /// `None` without keys.
    pub fn encrypt(&self, content: &[u8]) -> Result<Option<Vec<u8>>, CipherError> {
        self.0.first().map(|_| collect(self.encrypting(Box::new(content)))).transpose()
    }

    /// A file that is not encrypted is returned as it is.
    pub fn decrypt(&self, file: Vec<u8>) -> Result<Vec<u8>, CipherError> {
        collect(self.decrypting(Box::new(Cursor::new(file))).map(|(content, _)| content))
    }

    fn file_key(&self, header: &[u8; HEADER_BYTES]) -> Result<LessSafeKey, CipherError> {
        let (fields, stored) = header.split_at(HEADER_BYTES - CHECKSUM_BYTES);
        // Otherwise a damaged ID would look like another key.
        if checksum(fields) != stored {
            return Err(CipherError::Damaged("its header has a wrong checksum"));
        }
        let (start, id_and_salt) = fields.split_at(MAGIC.len() + 1);
        if let Some(version) = start.last().filter(|version| **version != VERSION) {
            return Err(CipherError::NewerFormat(*version));
        }
        let (id, salt) = id_and_salt.split_at(ID_BYTES);
        if let Some(key) = self.0.iter().find(|key| key.id == id) {
            return key.file_key(salt);
        }
        let needed = hex::encode(id);
        let given = self.0.iter().map(|key| hex::encode(key.id));
        Err(if self.0.is_empty() {
            CipherError::NoKey(needed)
        } else {
            CipherError::OtherKey { needed, given: given.collect::<Vec<_>>().join(" or ") }
        })
    }
}

/// For a stream in memory, which can fail only by its content.
fn collect(stream: io::Result<Stream<'_>>) -> Result<Vec<u8>, CipherError> {
    let mut bytes = Vec::new();
    let read = stream.and_then(|mut stream| stream.read_to_end(&mut bytes));
    read.map_err(|error| error.downcast().unwrap_or(CipherError::Library))?;
    Ok(bytes)
}

fn encrypting<'a>(
    key: &BackupKey,
    salt: &[u8; SALT_BYTES],
    content: Stream<'a>,
) -> io::Result<Stream<'a>> {
    let mut header = [MAGIC, &[VERSION], &key.id, salt].concat();
    header.extend(checksum(&header));
    let key = key.file_key(salt)?;

    let start = Cursor::new(header.clone());
    let seal = move |nonce, chunk: &mut Vec<u8>| {
        key.seal_in_place_append_tag(nonce, Aad::from(&header), chunk)
            .map_err(|_| CipherError::Library)
    };
    Ok(Box::new(start.chain(Chunks::new(content, CHUNK_BYTES, seal))))
}

/// Converts a stream one chunk at a time. Even an empty stream has one chunk.
struct Chunks<'a, F> {
    input: BufReader<Stream<'a>>,
    size: u64,
    convert: F,
    /// The number of the next chunk; none after the last.
    next: Option<u64>,
    converted: Cursor<Vec<u8>>,
}

impl<'a, F: Fn(Nonce, &mut Vec<u8>) -> Result<(), CipherError>> Chunks<'a, F> {
    fn new(input: Stream<'a>, size: usize, convert: F) -> Self {
        Chunks {
            input: BufReader::new(input),
            size: saturating_cast(size),
            convert,
            next: Some(0),
            converted: Cursor::default(),
        }
    }
}

impl<F: Fn(Nonce, &mut Vec<u8>) -> Result<(), CipherError>> Read for Chunks<'_, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.converted.fill_buf()?.is_empty()
            && let Some(number) = self.next
        {
            let mut chunk = std::mem::take(&mut self.converted).into_inner();
            chunk.clear();
            self.input.by_ref().take(self.size).read_to_end(&mut chunk)?;
            let is_last = self.input.fill_buf()?.is_empty();
            (self.convert)(nonce(number, is_last), &mut chunk)?;
            self.converted = Cursor::new(chunk);
            self.next = (!is_last).then_some(number + 1);
        }
        self.converted.read(buffer)
    }
}

/// The number detects moved chunks, and the mark of the last one a truncation between chunks.
fn nonce(number: u64, is_last: bool) -> Nonce {
    let [_, _, _, _, bytes @ ..] = (u128::from(number) << 8 | u128::from(is_last)).to_be_bytes();
    Nonce::assume_unique_for_key(bytes)
}

fn checksum(fields: &[u8]) -> [u8; CHECKSUM_BYTES] {
    Sha256::digest(fields).first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEALED: usize = CHUNK_BYTES + TAG_BYTES;

    fn keys(letters: &str) -> BackupKeys {
        letters.chars().map(|it| BackupKey::from_text(&it.to_string().repeat(32))).collect()
    }

    fn content(length: usize) -> Vec<u8> {
        (0..251).cycle().take(length).collect()
    }

    fn encrypted(length: usize) -> Vec<u8> {
        keys("a").encrypt(&content(length)).unwrap().unwrap()
    }

    fn is_damaged(file: Vec<u8>) -> bool {
        matches!(keys("a").decrypt(file), Err(CipherError::Damaged(_)))
    }

    #[test]
    fn contents_of_all_lengths_are_decrypted() {
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            assert!(keys("a").decrypt(encrypted(length)) == Ok(content(length)), "{length}");
        }
    }

    /// The digest is that of a file made from the manual's description with Python's `cryptography`.
    #[test]
    fn the_format_is_the_documented_one() {
        let file = collect(encrypting(
            &keys("a").0[0],
            &[7; 32],
            Box::new(Cursor::new(content(CHUNK_BYTES + 1))),
        ))
        .unwrap();
        let expected = "1ad6541debf0727a5c6521a68468189b2250c19537cae9ee5a58dc8d8f424716";
        assert_eq!(hex::encode(Sha256::digest(file)), expected);
    }

    #[test]
    fn each_file_has_its_own_key() {
        assert_ne!(encrypted(100)[HEADER_BYTES..][..100], encrypted(100)[HEADER_BYTES..][..100]);
    }

    #[test]
    fn the_first_key_encrypts_and_all_decrypt() {
        assert_eq!(keys("ba").decrypt(encrypted(9)), Ok(content(9)));
        let file = keys("ba").encrypt(b"new").unwrap().unwrap();
        assert_eq!(BackupKeys::id_in(&file), keys("b").id());
        assert_eq!(keys("").encrypt(b"plain"), Ok(None));
        assert_eq!(keys("a").decrypt(b"MUSTSNP".to_vec()), Ok(b"MUSTSNP".to_vec()));
    }

    #[test]
    fn another_key_or_format_is_not_damage() {
        let (needed, given) = (keys("a").id().unwrap(), keys("b").id().unwrap());
        assert_eq!(keys("").decrypt(encrypted(9)), Err(CipherError::NoKey(needed.clone())));
        assert_eq!(keys("b").decrypt(encrypted(9)), Err(CipherError::OtherKey { needed, given }));
        let mut file = encrypted(9);
        file[MAGIC.len()] = 2;
        let (fields, stored) = file[..HEADER_BYTES].split_at_mut(HEADER_BYTES - CHECKSUM_BYTES);
        stored.copy_from_slice(&checksum(fields));
        assert_eq!(keys("a").decrypt(file), Err(CipherError::NewerFormat(2)));
    }

    #[test]
    fn every_changed_byte_and_every_truncation_is_damage() {
        let file = encrypted(20);
        for at in MAGIC.len()..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(is_damaged(changed), "byte {at}");
            assert!(is_damaged(file[..at].to_vec()), "length {at}");
        }
    }

    #[test]
    fn missing_moved_and_added_chunks_are_damage() {
        let (file, other) = (encrypted(3 * CHUNK_BYTES), encrypted(3 * CHUNK_BYTES));
        let (header, rest) = file.split_at(HEADER_BYTES);
        let chunks: Vec<&[u8]> =
            rest.chunks(SEALED).chain([&other[HEADER_BYTES..][..SEALED]]).collect();
        let joined = |order: &[usize]| {
            order.iter().fold(header.to_vec(), |file, at| [&file, chunks[*at]].concat())
        };
        assert!(!is_damaged(joined(&[0, 1, 2])));
        for order in [&[0, 1][..], &[0, 2], &[1, 0, 2], &[0, 1, 2, 2], &[3, 1, 2]] {
            assert!(is_damaged(joined(order)), "{order:?}");
        }
    }

    #[test]
    fn a_key_file_has_one_line_in_any_usual_form() {
        let folder = tempfile::tempdir().unwrap();
        let read = |text: String| {
            std::fs::write(folder.path().join("key"), text).unwrap();
            BackupKeys::read(&[folder.path().join("key")]).map(|keys| keys.id())
        };
        let key = "a".repeat(32);
        assert_eq!(read(format!("\u{feff}{key}\r\n\r\n")), Ok(keys("a").id()));
        assert!(read("short\n".into()).unwrap_err().contains("fewer than 32 bytes"));
        assert!(read(format!("{key}\n{key}\n")).unwrap_err().contains("several lines"));
    }
}
