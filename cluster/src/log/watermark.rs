//! A file next to the log with the number of acknowledged blocks.
//!
//! At recovery, a last block with a wrong checksum is dropped as a torn write. An acknowledged
//! block that was damaged later looks the same; this number distinguishes them: a log with fewer
//! blocks has lost acknowledged data. The number is written without fsync after each block is
//! durable. So it is exact after the process was killed, and a few seconds old after a power
//! failure; an old number only detects less.

use std::path::Path;
use std::{fmt, io};

use muster_system::saturating_cast;

use super::LogDisk;
use crate::durable;

const LENGTH: usize = 12;

pub(super) struct AckWatermark {
    disk: Box<dyn LogDisk>,
    acknowledged: u64,
}

impl fmt::Debug for AckWatermark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AckWatermark")
            .field("acknowledged", &self.acknowledged)
            .finish_non_exhaustive()
    }
}

impl AckWatermark {
    /// Opens or creates the file. A file with a wrong checksum counts as 0: it is written without
    /// fsync, so a crash may corrupt it.
    pub(super) fn open(path: &Path) -> io::Result<AckWatermark> {
        let file = durable::private_options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        Self::on(Box::new(file))
    }

    pub(super) fn on(disk: Box<dyn LogDisk>) -> io::Result<AckWatermark> {
        let size = saturating_cast::<usize>(disk.size()?);
        let mut content = vec![0; size.min(64)];
        disk.read_at(0, &mut content)?;
        Ok(AckWatermark { disk, acknowledged: decode(&content).unwrap_or(0) })
    }

    /// A lower bound of the number of acknowledged blocks.
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn store(&mut self, blocks: u64) -> io::Result<()> {
        let number = blocks.to_le_bytes();
        let mut content = [0; LENGTH];
        for (to, from) in
            content.iter_mut().zip(number.into_iter().chain(crc32c::crc32c(&number).to_le_bytes()))
        {
            *to = from;
        }
        self.disk.write_at(0, &content)?;
        self.acknowledged = blocks;
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.disk.sync()
    }
}

fn decode(content: &[u8]) -> Option<u64> {
    let content: &[u8; LENGTH] = content.try_into().ok()?;
    let (number, crc) = content.split_first_chunk::<8>()?;
    (crc == crc32c::crc32c(number).to_le_bytes()).then(|| u64::from_le_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watermark_is_stored_and_a_damaged_one_counts_as_zero() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("fence");
        let mut fence = AckWatermark::open(&path).unwrap();
        assert_eq!(fence.acknowledged(), 0);
        fence.store(300).unwrap();
        fence.store(299).unwrap();
        assert_eq!(AckWatermark::open(&path).unwrap().acknowledged(), 299);

        let good = std::fs::read(&path).unwrap();
        for bit in 0..good.len() * 8 {
            let mut flipped = good.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, flipped).unwrap();
            assert_eq!(AckWatermark::open(&path).unwrap().acknowledged(), 0, "bit {bit}");
        }
    }
}
