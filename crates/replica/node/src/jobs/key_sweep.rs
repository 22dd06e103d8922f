//! Tries all data keys of the stored SSE-KMS versions, at long intervals.
//!
//! The frequent checks try two samples of each key. A key policy can deny one context, and a rename gives an old data key to a
//! new version, so the samples can open while another data key does not.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use catalog::usage::keys::{self, ServiceKey};
use store::state::State as _;
use types::kms::{Envelope, KeyFault};
use types::state::ReadError;

use super::background::AtWork;
use super::job::JobError;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;

/// The time from the start to the first sweep, between two sweeps, and to the next one while a data key is refused or the
/// service is down. A shorter scrub period replaces each.
const FIRST_AFTER: Duration = Duration::from_secs(3600);
const PERIOD: Duration = Duration::from_secs(24 * 3600);
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// The shortest pause, as a multiple of the time that the last sweep took.
const PAUSE_FACTOR: u32 = 100;
/// Of more data keys than this, each sweep tries another random part.
const DATA_KEYS_MAX: usize = 20_000;

/// When the next sweep is due.
pub(super) struct Sweeps {
    ended: Instant,
    took: Duration,
    pause: Duration,
}

impl Default for Sweeps {
    fn default() -> Self {
        Self { ended: Instant::now(), took: Duration::ZERO, pause: FIRST_AFTER }
    }
}

impl Sweeps {
    /// Hands the data keys that do not open to the frequent checks.
    pub(super) async fn run_if_due(&mut self, group: &AtWork) -> Result<(), JobError> {
        let pause = self.pause.min(group.host.config.storage.scrub_period).max(self.took * PAUSE_FACTOR);
        if self.ended.elapsed() < pause || !needs_keys(group) {
            return Ok(());
        }
        let began = Instant::now();
        let refused = sweep(group).await;
        let is_clean = matches!(&refused, Ok(Some(refused)) if refused.is_empty());
        *self =
            Self { ended: Instant::now(), took: began.elapsed(), pause: if is_clean { PERIOD } else { REPEAT_AFTER } };
        if let Some(refused) = refused? {
            group.host.needed_keys.set_refused(refused);
        }
        Ok(())
    }
}

/// False also while the state awaits its count, which a sweep must not delay.
fn needs_keys(group: &Group) -> bool {
    group.state.overlay.usage().keys.read(|needs| !needs.0.is_empty()) == Some(true)
}

/// Returns one refused data key of each key that has any, or `None` if the sweep was cut short.
async fn sweep(group: &AtWork) -> Result<Option<BTreeMap<ServiceKey, Envelope>>, JobError> {
    let scanned = group.clone();
    let envelopes = blocking(move || data_keys(&scanned)).await?;
    let envelopes = envelopes.map_err(|error| JobError::failed(format!("the data keys cannot be listed: {error}")))?;
    let mut refused = BTreeMap::new();
    for envelope in envelopes {
        let key = ServiceKey::of(&envelope);
        if group.host.advance().is_err() || !needs_keys(group) {
            return Ok(None);
        }
        let is_abandoned = |service: &kms::KeyService| service.is_abandoned(&key.service_key, key.version);
        if refused.contains_key(&key) || group.host.config.kms.as_ref().is_some_and(is_abandoned) {
            continue;
        }
        match group.host.data_keys.try_open(&envelope).await {
            Ok(()) => {}
            // The frequent checks report an outage.
            Err(error) if error.fault == KeyFault::Unavailable => return Ok(None),
            Err(_) => _ = refused.insert(key, envelope),
        }
    }
    Ok(Some(refused))
}

/// The distinct data keys in the stored state, up to the limit. Those that were refused before are never left out.
fn data_keys(group: &Group) -> Result<HashSet<Envelope>, ReadError> {
    let refused: HashSet<Envelope> = group.host.needed_keys.refused().into_values().collect();
    let (mut found, hasher, mut hash_max) = (HashSet::new(), RandomState::new(), u64::MAX);
    let is_drawn = |envelope: &Envelope, hash_max| hasher.hash_one(envelope) <= hash_max || refused.contains(envelope);
    keys::each(group.state.stored().snapshot().as_ref(), &mut |row| {
        found.extend(row.map(|(_, need)| need.oldest.envelope).filter(|envelope| is_drawn(envelope, hash_max)));
        if found.len() > DATA_KEYS_MAX {
            hash_max /= 2;
            found.retain(|envelope| is_drawn(envelope, hash_max));
        }
        if group.host.advance().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}
