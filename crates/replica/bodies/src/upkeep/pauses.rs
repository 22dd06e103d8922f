//! Pauses of garbage collection. A backup reads the bodies of an older state, which the present state may no longer refer to.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A pause ends after this time unless it is renewed, because the member that asked for it may have failed.
const PAUSE_FOR: Duration = Duration::from_secs(180);
/// Beyond this many, the existing pauses have to cover further backups.
const PAUSES_MAX: usize = 256;

/// When each backup last asked for a pause.
#[derive(Default)]
pub struct Pauses(Mutex<BTreeMap<u64, Instant>>);

impl Pauses {
    /// Begins or renews the pause of a backup, or ends it.
    pub fn set(&self, backup: u64, pauses: bool) {
        let mut all = self.0.lock();
        all.retain(|known, renewed| *known != backup && renewed.elapsed() < PAUSE_FOR);
        if pauses && all.len() < PAUSES_MAX {
            all.insert(backup, Instant::now());
        }
    }

    /// Whether any pause is in effect.
    pub fn is_paused(&self) -> bool {
        self.0.lock().values().any(|renewed| renewed.elapsed() < PAUSE_FOR)
    }
}
