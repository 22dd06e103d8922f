//! The prefixes in which this member has let a body be named that is not where its placement says (`docs/internals/formats/repair.md`).
//!
//! Repair takes a new body to be in place, unless a member's token for its prefix changes. A doubt changes that token when it is
//! raised, and again when the write can no longer take effect. It is saved before the write is proposed, so a crash cannot hide it.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use placement::census::PREFIXES;

use super::records::{checked, hash, with_checksum};
use crate::host::clock;
use crate::host::folder::{DOUBTS, write_durably};
use crate::host::lifetime::blocking;

pub(crate) struct Doubts {
    state: Mutex<State>,
    saving: tokio::sync::Mutex<()>,
}

struct State {
    /// For each prefix, when its last doubt ends, in Unix milliseconds.
    until_ms: Vec<u64>,
    /// For each prefix, the doubts of this process.
    counts: Vec<u64>,
    is_saved: bool,
}

impl Default for Doubts {
    fn default() -> Self {
        let state = State { until_ms: vec![0; PREFIXES], counts: vec![0; PREFIXES], is_saved: true };
        Self { state: Mutex::new(state), saving: tokio::sync::Mutex::default() }
    }
}

impl Doubts {
    /// Reads the file. If it exists and is of no use, every prefix is in doubt.
    pub(crate) fn load(&self, data: &Path) {
        let file = match std::fs::read(data.join(DOUBTS)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
            read => read.unwrap_or_default(),
        };
        let mut state = self.state.lock();
        match checked(&file).filter(|contents| contents.len() == 8 * PREFIXES) {
            Some(contents) => {
                let saved = contents.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
                state.until_ms.iter_mut().zip(saved).for_each(|(until_ms, saved)| *until_ms = saved.max(*until_ms));
            }
            None => (state.until_ms, state.is_saved) = (vec![now_ms(); PREFIXES], false),
        }
    }

    /// Doubts a prefix for at least this long.
    pub(crate) fn raise(&self, prefix: u8, time: Duration) {
        let (at, time_ms) = (usize::from(prefix), u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let mut state = self.state.lock();
        state.counts[at] += 1;
        // Twice the time, so that most writes during an outage need not wait for the file.
        if state.until_ms[at] <= now_ms().saturating_add(time_ms) {
            (state.until_ms[at], state.is_saved) = (now_ms().saturating_add(time_ms.saturating_mul(2)), false);
        }
    }

    /// Writes the file if it has changed. A failure leaves the doubts in memory, and the next call tries again.
    pub(crate) async fn save(&self, data: &Path) {
        let _turn = self.saving.lock().await;
        let until_ms = {
            let state = self.state.lock();
            if state.is_saved {
                return;
            }
            state.until_ms.clone()
        };
        let contents: Vec<u8> = until_ms.iter().flat_map(|until_ms| until_ms.to_be_bytes()).collect();
        let path = data.join(DOUBTS);
        let written = blocking(move || write_durably(&path, &with_checksum(&contents))).await;
        let mut state = self.state.lock();
        state.is_saved = matches!(written, Ok(Ok(()))) && state.until_ms == until_ms;
    }

    /// This member's part of the token of each prefix.
    pub(crate) fn tokens(&self) -> Vec<u64> {
        let (state, now_ms) = (self.state.lock(), now_ms());
        let token = |(until_ms, count): (&u64, &u64)| {
            hash([*until_ms, if now_ms < *until_ms { count + 1 } else { 0 }].map(u64::to_be_bytes).as_flattened())
        };
        state.until_ms.iter().zip(&state.counts).map(token).collect()
    }
}

fn now_ms() -> u64 {
    clock::now().wall_ns / 1_000_000
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_doubt_outlives_the_process_and_a_damaged_file_doubts_everything() {
        let (data, doubts) = (tempfile::tempdir().unwrap(), Doubts::default());
        let calm = doubts.tokens();
        let changed = || {
            let restarted = Doubts::default();
            restarted.load(data.path());
            restarted.tokens().iter().zip(&calm).filter(|(now, before)| now != before).count()
        };
        assert_eq!(changed(), 0);
        doubts.raise(7, Duration::ZERO);
        doubts.save(data.path()).await;
        assert_eq!(changed(), 1);
        std::fs::write(data.path().join(DOUBTS), "damaged").unwrap();
        assert_eq!(changed(), PREFIXES);
    }
}
