//! The flags of `muster install` that it passes on to the replica for a restore.

use std::path::Path;

use clap::Args;

#[derive(Debug, Args)]
pub(super) struct RestoreFlags {
    /// After the loss of all disks, restore this backup, or this file, which the replica must be able to
    /// read. Set it on all hosts. With `none`, the group starts empty although there are backups.
    #[arg(long, value_name = "latest|NAME|FILE|none")]
    restore: Option<String>,
    /// Delete the restored tokens of robots and for enrollment.
    #[arg(long, requires = "restore")]
    drop_tokens: bool,
    /// Set the group's time to this machine's clock, after a wrong clock moved it ahead.
    #[arg(long, requires = "restore")]
    reset_clock: bool,
    /// Restore although the data key does not decrypt the secrets of the backup.
    #[arg(long, requires = "restore")]
    lost_data_key: bool,
}

impl RestoreFlags {
    pub(super) fn is_given(&self) -> bool {
        self.restore.is_some()
    }

    pub(super) fn restores(&self) -> bool {
        self.restore.as_ref().is_some_and(|backup| !backup.eq_ignore_ascii_case("none"))
    }

    /// The replica has another working directory, so a file gets its absolute path.
    fn backup(&self) -> Option<String> {
        let backup = self.restore.as_ref()?;
        if Path::new(backup).is_file()
            && let Ok(file) = std::path::absolute(backup)
        {
            return Some(file.display().to_string());
        }
        Some(backup.clone())
    }

    fn switches(&self) -> impl Iterator<Item = &'static str> + use<> {
        let switches = [
            ("drop-tokens", self.drop_tokens),
            ("reset-clock", self.reset_clock),
            ("lost-data-key", self.lost_data_key),
        ];
        switches.into_iter().filter_map(|(name, is_on)| is_on.then_some(name))
    }

    pub(super) fn flags(&self) -> Vec<String> {
        let backup = self.backup().map(|backup| format!("--restore={backup}"));
        backup.into_iter().chain(self.switches().map(|name| format!("--{name}"))).collect()
    }

    /// The same settings as `NAME=VALUE`.
    pub(super) fn variables(&self) -> Vec<String> {
        let backup = self.backup().map(|backup| format!("MUSTER_RESTORE={backup}"));
        let variable =
            |name: &str| format!("MUSTER_{}=true", name.replace('-', "_").to_uppercase());
        backup.into_iter().chain(self.switches().map(variable)).collect()
    }
}
