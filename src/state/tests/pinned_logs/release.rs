//! The folder of a release in `tests/released/logs`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use super::log::{Levels, Log};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/logs");

pub(super) struct Release {
    pub(super) name: String,
    /// Each log is replayed once with each of these.
    pub(super) levels: Vec<Levels>,
    pub(super) logs: Vec<PinnedLog>,
}

pub(super) struct PinnedLog {
    pub(super) log: Log,
    /// In the order of [`Release::levels`].
    pub(super) digests: Vec<String>,
}

pub(super) fn sorted_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

impl Release {
    pub(super) fn read_all() -> Vec<Release> {
        sorted_files(Path::new(ROOT)).iter().map(|folder| Release::read(folder)).collect()
    }

    fn read(folder: &Path) -> Release {
        let compressed = File::open(folder.join("logs.txt.gz")).unwrap();
        let text = io::read_to_string(GzDecoder::new(compressed)).unwrap();

        let table = fs::read_to_string(folder.join("digests.txt")).unwrap();
        let mut rows = table.lines();
        let levels = rows.next().unwrap().split(' ').map(Levels::parse).collect();

        let mut logs = Vec::new();
        for log in Log::parse_all(&text) {
            let (digests, name) = rows.next().unwrap().rsplit_once(' ').unwrap();
            assert_eq!(name, log.name);
            logs.push(PinnedLog { log, digests: digests.split(' ').map(str::to_owned).collect() });
        }
        Release { name: folder.file_name().unwrap().to_str().unwrap().to_owned(), levels, logs }
    }

    pub(super) fn write(&self) {
        let folder = Path::new(ROOT).join(&self.name);
        fs::create_dir_all(&folder).unwrap();
        let compressed = File::create(folder.join("logs.txt.gz")).unwrap();
        let mut logs = GzEncoder::new(compressed, Compression::best());
        let mut table = File::create(folder.join("digests.txt")).unwrap();

        let levels: Vec<String> = self.levels.iter().map(Levels::to_string).collect();
        writeln!(table, "{}", levels.join(" ")).unwrap();
        for PinnedLog { log, digests } in &self.logs {
            logs.write_all(log.to_string().as_bytes()).unwrap();
            writeln!(table, "{} {}", digests.join(" "), log.name).unwrap();
        }
        logs.finish().unwrap();
    }
}
