//! The file operations that the log needs; tests and the simulator replace them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A file in which only synced data is durable.
pub trait LogDisk: Send {
    fn size(&self) -> io::Result<u64>;

    /// Fills `out` from `offset`; fails if the file ends before.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Writes `data` at `offset`; extends the file if necessary.
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Makes all previous writes durable (fdatasync).
    fn sync(&mut self) -> io::Result<()>;
}

impl LogDisk for File {
    fn size(&self) -> io::Result<u64> {
        self.metadata().map(|metadata| metadata.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(out, offset)
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write_all_at(data, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        // An fsync of the content and the length, without other metadata.
        self.sync_data()
    }
}
