//! The fibres between all sites, and the task that fills their pools at the simulated key rate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::limits::QKD_POOL_LEN_MAX;

use super::pool::{Pool, Side};
use crate::e91::{self, Block, Channel};
use crate::messages::SIMULATED;

/// Detected pairs in one block. A third of them become the raw key.
const BLOCK_COINCIDENCES: usize = 300_000;
/// The least time between two blocks of one fibre, which bounds the CPU time that a fibre without any yield takes.
const BLOCK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Time between two checks for fibres that are due.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A failure of the key servers at both ends of a fibre.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fault {
    #[default]
    None,
    /// The pool is discarded and stays empty.
    Empty,
    /// Requests for keys are delayed.
    Slow,
    /// The slave receives a key that differs from the master's.
    WrongKey,
}

/// One fibre and its key material.
pub(super) struct Fibre {
    pub(super) channel: Channel,
    pub(super) fault: Fault,
    pub(super) pool: Pool,
    /// When the last block ended; `None` before the first, which takes no simulated time.
    block_ended: Option<Instant>,
    last_block: Value,
}

/// All fibres, by the IDs of their two SAEs in ascending order.
pub(super) struct Network {
    fibres: BTreeMap<(String, String), Mutex<Fibre>>,
}

impl Network {
    pub(super) fn new(saes: &BTreeSet<&str>, channel: Channel) -> Self {
        let pairs =
            saes.iter().flat_map(|one| saes.iter().filter(move |other| one < *other).map(move |other| (one, other)));
        let fibre =
            || Fibre { channel, fault: Fault::None, pool: Pool::default(), block_ended: None, last_block: Value::Null };
        Self {
            fibres: pairs.map(|(one, other)| (((*one).to_owned(), (*other).to_owned()), Mutex::new(fibre()))).collect(),
        }
    }

    pub(super) fn has(&self, sae: &str) -> bool {
        self.fibres.keys().any(|(one, other)| one == sae || other == sae)
    }

    /// The fibre between two SAEs, and the caller's side of it.
    pub(super) fn fibre(&self, caller: &str, peer: &str) -> Option<(&Mutex<Fibre>, Side)> {
        let fibre = self.fibres.get(&(caller.min(peer).to_owned(), caller.max(peer).to_owned()))?;
        Some((fibre, Side::from(caller > peer)))
    }

    /// Runs one block after another on the fibres whose pools are less than half full. Never returns.
    pub(super) async fn generate(self: Arc<Self>) {
        loop {
            for ((one, other), fibre) in &self.fibres {
                let Some(channel) = fibre.lock().due() else { continue };
                let distil = move || e91::distil(&channel, BLOCK_COINCIDENCES, &mut rand::rng());
                let Ok(block) = tokio::task::spawn_blocking(distil).await else { continue };
                let (chsh, error_rate) = (format!("{:.3}", block.chsh), format!("{:.2} %", block.error_rate * 100.0));
                match (fibre.lock().record(&block), &block.keys) {
                    (false, _) => {}
                    (true, Ok([key, _])) => {
                        tracing::info!(
                            one,
                            other,
                            chsh,
                            error_rate,
                            bits = key.len() * 8,
                            "a fibre yields simulated keys"
                        );
                    }
                    (true, Err(reason)) => {
                        tracing::warn!(one, other, chsh, error_rate, %reason, "a fibre yields no key");
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Fibre {
    /// The parameters and the last block, as the status extension and the control route show them.
    pub(super) fn describe(&self) -> Value {
        json!({
            SIMULATED: true,
            "entangle_fibre_km": self.channel.fibre_km,
            "entangle_dark_counts": self.channel.dark_counts_per_s,
            "entangle_visibility": self.channel.visibility,
            "entangle_eavesdrop": self.channel.eavesdropping,
            "entangle_fault": self.fault,
            "entangle_last_block": self.last_block,
        })
    }

    /// The channel, if the detectors have had the time to collect another block and the pool needs one.
    fn due(&self) -> Option<Channel> {
        let block_s = BLOCK_COINCIDENCES as f64 / self.channel.coincidences_per_s();
        let is_collected =
            |ended: Instant| ended.elapsed().as_secs_f64() >= block_s.max(BLOCK_INTERVAL_MIN.as_secs_f64());
        let is_needed = self.fault != Fault::Empty && self.pool.len() < QKD_POOL_LEN_MAX / 2;
        (is_needed && self.block_ended.is_none_or(is_collected)).then_some(self.channel)
    }

    /// Stores a block. Returns whether its outcome differs from that of the block before.
    fn record(&mut self, block: &Block) -> bool {
        if let Ok(keys) = &block.keys
            && self.fault != Fault::Empty
        {
            self.pool.add(keys);
        }
        let abort = json!(block.keys.as_ref().err().map(ToString::to_string));
        let has_changed = self.block_ended.is_none() || self.last_block["abort"] != abort;
        self.block_ended = Some(Instant::now());
        self.last_block = json!({
            "chsh": block.chsh,
            "error_rate": block.error_rate,
            "sifted_bits": block.sifted_bits,
            "leaked_bits": block.leaked_bits,
            "secret_bits": block.keys.as_ref().map_or(0, |[key, _]| key.len() * 8),
            "abort": abort,
        });
        has_changed
    }
}
