//! Small file systems that can be filled and made read-only. Mounting them needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MIB: usize = 1 << 20;

/// A file system in memory, unmounted when dropped.
pub(crate) struct Tmpfs(PathBuf);

impl Tmpfs {
    /// `None` if mounting is not permitted.
    pub(crate) fn mount(at: &Path, mib: usize) -> Option<Tmpfs> {
        fs::create_dir_all(at).unwrap();
        let size = format!("size={mib}m");
        if run("mount", &["-t", "tmpfs", "-o", &size, "muster-test"], at) {
            return Some(Tmpfs(at.to_owned()));
        }
        super::skip("run the tests as root, who can mount file systems");
        None
    }

    /// Writes a file until at most `mib` MiB are free, and returns its path.
    pub(crate) fn fill(&self, mib: usize) -> PathBuf {
        let path = self.0.join("ballast");
        let mut file = fs::File::create(&path).unwrap();
        while self.free() > mib * MIB {
            std::io::Write::write_all(&mut file, &vec![7; MIB]).unwrap();
        }
        path
    }

    fn free(&self) -> usize {
        let df = Command::new("df").args(["--output=avail", "-B1"]).arg(&self.0).output().unwrap();
        let text = String::from_utf8(df.stdout).unwrap();
        text.lines().nth(1).unwrap().trim().parse().unwrap()
    }

    pub(crate) fn remount(&self, mode: &str) {
        let option = format!("remount,{mode}");
        // It is busy while a process that another test starts has inherited an open file.
        super::wait::until(&option, || run("mount", &["-o", &option], &self.0).then_some(()));
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        run("umount", &["-l"], &self.0);
    }
}

fn run(program: &str, args: &[&str], path: &Path) -> bool {
    let ran = Command::new(program).args(args).arg(path).output();
    ran.is_ok_and(|ran| ran.status.success())
}
