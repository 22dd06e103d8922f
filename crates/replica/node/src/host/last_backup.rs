//! When the newest complete online backup was taken. Nodes copy the time from each other, and each keeps it in a file.
//! The time is for health and metrics. No deletion relies on it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::clock;
use super::folder::{LAST_BACKUP, write_durably};

const HEADER: &str = "entangle-last-backup-v1";
/// A time further ahead comes from a wrong clock. It is ignored, or it would hide missed backups until it has passed.
const AHEAD_MS_MAX: u64 = 15 * 60 * 1000;

pub(crate) struct LastBackup {
    path: PathBuf,
    had_file: bool,
    unix_ms: AtomicU64,
    saved_ms: Mutex<u64>,
}

impl LastBackup {
    /// A file that cannot be read counts as no backup, which raises the alert.
    pub(crate) fn load(data: &Path) -> Self {
        let path = data.join(LAST_BACKUP);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let unix_ms = text.strip_prefix(HEADER).and_then(|time| time.trim().parse().ok()).unwrap_or(0);
        Self {
            had_file: path.try_exists().unwrap_or(true),
            path,
            unix_ms: AtomicU64::new(unix_ms),
            saved_ms: Mutex::new(unix_ms),
        }
    }

    pub(crate) fn unix_ms(&self) -> Option<u64> {
        Some(self.unix_ms.load(Ordering::SeqCst)).filter(|time| is_plausible(*time))
    }

    /// Whether anything points to a backup, even an implausible time or a file that cannot be read.
    pub(crate) fn may_exist(&self) -> bool {
        self.had_file || self.unix_ms.load(Ordering::SeqCst) > 0
    }

    /// Keeps the later of the known and the given time.
    pub(crate) fn merge(&self, unix_ms: Option<u64>) {
        let newer = |known: u64| unix_ms.filter(|time| is_plausible(*time) && (*time > known || !is_plausible(known)));
        let _ = self.unix_ms.try_update(Ordering::SeqCst, Ordering::SeqCst, newer);
    }

    /// Writes the file if the time has changed. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let mut saved_ms = self.saved_ms.lock();
        if let Some(unix_ms) = self.unix_ms().filter(|time| *time != *saved_ms) {
            write_durably(&self.path, format!("{HEADER}\n{unix_ms}\n").as_bytes())?;
            *saved_ms = unix_ms;
        }
        Ok(())
    }
}

fn is_plausible(unix_ms: u64) -> bool {
    (1..=clock::now().wall_ns / 1_000_000 + AHEAD_MS_MAX).contains(&unix_ms)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_time_that_is_not_in_the_future_survives_a_restart() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(LAST_BACKUP), format!("{HEADER}\n{}\n", u64::MAX)).unwrap();
        let last = LastBackup::load(data.path());
        assert_eq!(last.unix_ms(), None);
        assert!(last.may_exist());
        [Some(20), Some(10), None, Some(u64::MAX)].into_iter().for_each(|time| last.merge(time));
        last.save().unwrap();
        assert_eq!(LastBackup::load(data.path()).unix_ms(), Some(20));
    }
}
