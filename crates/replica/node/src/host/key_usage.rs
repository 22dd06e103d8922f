//! When each access key was last used. Requests only update an atomic; the times are saved and exchanged in the background.
//!
//! A key is identified by the command that added it, so a new key with the name of a removed one starts unused.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use types::OrderKey;
use types::limits::ACCESS_KEYS_MAX;

use super::folder::{KEY_USAGE, write_durably};

/// Keys whose last use is kept. Removed keys count until the next [`KeyUsage::retain`].
pub(crate) const ENTRIES_MAX: usize = 2 * ACCESS_KEYS_MAX;
const HEADER: &str = "entangle-key-usage-v1";

/// Keys by the command that added them, each with its last use in Unix seconds.
pub(crate) type Entries = Vec<(OrderKey, u64)>;

/// The last use of one access key. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct LastUse(Arc<AtomicU64>);

impl LastUse {
    /// Notes a use. Writes at most once a second, so that the threads which serve a busy key do not contend for the cache line.
    pub fn record(&self, unix_s: u64) {
        if self.unix_s() < unix_s {
            self.0.fetch_max(unix_s, Ordering::Relaxed);
        }
    }

    /// 0 if no use is known.
    fn unix_s(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The last use of all keys, at this node and as far as other members have reported it.
pub(crate) struct KeyUsage {
    path: PathBuf,
    keys: Mutex<BTreeMap<OrderKey, LastUse>>,
    /// What the file holds. Locked during a save.
    saved: Mutex<Entries>,
}

impl KeyUsage {
    /// Reads the file of a data directory. A damaged file loses the times, and must not keep the node from starting.
    pub(crate) fn load(data: &Path) -> Self {
        let path = data.join(KEY_USAGE);
        let saved = match std::fs::read_to_string(&path)
            .and_then(|text| parse(&text).ok_or(ErrorKind::InvalidData.into()))
        {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => Entries::new(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "the last use of access keys cannot be read, and is reset");
                Entries::new()
            }
        };
        let usage = Self { path, keys: Mutex::default(), saved: Mutex::default() };
        usage.merge(&saved);
        *usage.saved.lock() = saved;
        usage
    }

    /// The handle with which requests record the use of a key.
    pub(crate) fn of(&self, created: OrderKey) -> LastUse {
        self.keys.lock().entry(created).or_default().clone()
    }

    /// The keys that have been used, or only one of them.
    pub(crate) fn entries(&self, only: Option<OrderKey>) -> Entries {
        let keys = self.keys.lock();
        let wanted = keys.iter().filter(|(created, _)| only.is_none_or(|only| only == **created));
        let used = wanted.map(|(created, last)| (*created, last.unix_s())).filter(|(_, unix_s)| *unix_s > 0);
        used.take(ENTRIES_MAX).collect()
    }

    /// Keeps the later of the known and the given time for each key.
    pub(crate) fn merge(&self, entries: &[(OrderKey, u64)]) {
        let mut keys = self.keys.lock();
        for (created, unix_s) in entries {
            if keys.len() < ENTRIES_MAX || keys.contains_key(created) {
                keys.entry(*created).or_default().record(*unix_s);
            }
        }
    }

    /// Forgets removed keys. A key whose handle is in use stays: it may have been added after `existing` was read.
    pub(crate) fn retain(&self, existing: &BTreeSet<OrderKey>) {
        self.keys.lock().retain(|created, last| existing.contains(created) || Arc::strong_count(&last.0) > 1);
    }

    /// Writes the file if a time has changed. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let entries = self.entries(None);
        if entries != *saved {
            let lines = entries.iter().map(|(created, unix_s)| format!("{} {unix_s}\n", created.to_hex()));
            write_durably(&self.path, format!("{HEADER}\n{}", lines.collect::<String>()).as_bytes())?;
            *saved = entries;
        }
        Ok(())
    }
}

fn parse(text: &str) -> Option<Entries> {
    let mut lines = text.lines();
    lines.next().filter(|header| *header == HEADER)?;
    let entry = |line: &str| {
        let (created, unix_s) = line.split_once(' ')?;
        Some((OrderKey::from_hex(created)?, unix_s.parse().ok()?))
    };
    lines.take(ENTRIES_MAX).map(entry).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Timestamp;

    use super::*;

    fn key(number: u64) -> OrderKey {
        OrderKey { timestamp: Timestamp(number), ..OrderKey::default() }
    }

    #[test]
    fn the_latest_use_wins_and_survives_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let usage = KeyUsage::load(data.path());
        let (used, _unused) = (usage.of(key(1)), usage.of(key(2)));
        usage.save().unwrap();
        assert!(!data.path().join(KEY_USAGE).exists(), "nothing is written before a key is used");
        used.record(20);
        usage.merge(&[(key(1), 10), (key(3), 30)]);
        usage.save().unwrap();
        let restarted = KeyUsage::load(data.path());
        assert_eq!(restarted.entries(None), [(key(1), 20), (key(3), 30)]);
        assert_eq!(restarted.entries(Some(key(3))), [(key(3), 30)]);
    }

    #[test]
    fn the_documented_file_is_read_and_a_damaged_one_is_ignored() {
        let data = tempfile::tempdir().unwrap();
        let text = format!("entangle-key-usage-v1\n0000000000000001{} 1800000000\n", "0".repeat(40));
        std::fs::write(data.path().join(KEY_USAGE), &text).unwrap();
        assert_eq!(KeyUsage::load(data.path()).entries(None), [(key(1), 1_800_000_000)]);
        std::fs::write(data.path().join(KEY_USAGE), &text[..30]).unwrap();
        assert_eq!(KeyUsage::load(data.path()).entries(None), []);
    }

    #[test]
    fn removed_keys_are_forgotten_unless_their_handle_is_in_use() {
        let usage = KeyUsage::load(tempfile::tempdir().unwrap().path());
        usage.merge(&[(key(1), 10), (key(2), 20), (key(3), 30)]);
        let _in_use = usage.of(key(3));
        usage.retain(&BTreeSet::from([key(1)]));
        assert_eq!(usage.entries(None), [(key(1), 10), (key(3), 30)]);
    }
}
