//! The autopilot methods of [`Node`]. Questions about key ranges are passed on to the pilot, which alone knows them.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use serde::Serialize;
use serde_json::{Value, json};
use types::command::{Autopilot, AutopilotMode, Decision};
use types::limits::ZONE_LEN_MAX;
use types::state::ReadError;
use types::{Op, OrderKey};

use super::Node;
use crate::config::Engine;
use crate::error::WriteError;
use crate::group::autopilot::AutopilotStatus;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::net::requests::{PilotQuestion, Request};

const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the autopilot cannot be asked or set.
#[derive(Debug, thiserror::Error)]
pub enum AutopilotError {
    /// The node runs the Raft engine.
    #[error("the autopilot requires `--engine dace`")]
    Engine,
    /// There is no pilot.
    #[error("the autopilot runs only in a cluster of two or more members, and when its mode is not off")]
    Inactive,
    /// The pilot did not respond.
    #[error("the member that runs the autopilot did not respond")]
    NoPilot,
    /// The mode was not written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// A decision of the autopilot. Field names are part of the API (`docs/native.md`).
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct RecordedDecision {
    /// The order key of its ledger entry, in hex.
    pub order: String,
    /// Unix milliseconds.
    pub time_ms: u64,
    /// The bucket of the key range; empty for the range of all buckets.
    pub bucket: String,
    /// The ID of the key range, in hex.
    pub id: String,
    /// The prefix of `bucket/key`, while the pilot still tracks it.
    pub prefix: Option<String>,
    /// The new lease holders.
    pub leases: Vec<u32>,
    /// The new home.
    pub home: Option<u32>,
    /// Why the previous choice was left.
    pub reason: &'static str,
    /// The predicted mean latency of the previous choice.
    pub before_ms: f64,
    /// The predicted mean latency of this one.
    pub after_ms: f64,
    /// The hash that identifies the learned policy, if that policy decided.
    pub model: Option<String>,
}

impl Node {
    /// The autopilot as this node sees it.
    #[must_use]
    pub fn autopilot(&self) -> AutopilotStatus {
        self.group().autopilot.status()
    }

    /// Sets the mode of the whole cluster; durable when it returns.
    #[boxed]
    pub async fn set_autopilot_mode(&self, principal: &str, mode: AutopilotMode) -> Result<(), AutopilotError> {
        let (group, is_off) = (self.group(), mode == AutopilotMode::Off);
        if group.host.config.engine != Engine::Dace {
            return if is_off { Ok(()) } else { Err(AutopilotError::Engine) };
        }
        match group.writes.execute(principal, Op::Autopilot(Autopilot::SetMode(mode))).await {
            // Before its cluster version, the autopilot is always off.
            Err(WriteError::Outdated { .. }) if is_off => Ok(()),
            written => Ok(written.map(drop)?),
        }
    }

    /// The pilot's own status and its key ranges: `{"status", "ranges", "avoided"}`.
    #[boxed]
    pub async fn autopilot_overview(&self) -> Result<Value, AutopilotError> {
        self.ask_pilot(PilotQuestion::Overview).await
    }

    /// Explains the key range that contains a prefix of `bucket/key`; null if the pilot has seen no requests there.
    #[boxed]
    pub async fn autopilot_explanation(&self, prefix: &str) -> Result<Value, AutopilotError> {
        self.ask_pilot(PilotQuestion::Explain(prefix[..prefix.floor_char_boundary(ZONE_LEN_MAX)].to_owned())).await
    }

    /// The pilot's observations of the last half minute that are newer than a time, in Unix milliseconds.
    #[boxed]
    pub async fn autopilot_trace(&self, after_ms: u64) -> Result<Value, AutopilotError> {
        self.ask_pilot(PilotQuestion::Trace(after_ms)).await
    }

    /// The newest decisions, oldest first.
    #[boxed]
    pub async fn autopilot_history(&self) -> Result<Vec<RecordedDecision>, AutopilotError> {
        let overview = self.autopilot_overview().await.unwrap_or_default();
        let ranges = overview["ranges"].as_array().map(Vec::as_slice).unwrap_or_default();
        let recorded = |(order, decision): (OrderKey, Decision)| {
            let id = format!("{:016x}", decision.range);
            let range = ranges.iter().find(|range| range["id"] == id.as_str());
            RecordedDecision {
                order: order.to_hex(),
                time_ms: order.timestamp.unix_ms(),
                bucket: decision.bucket,
                prefix: range.and_then(|range| range["prefix"].as_str()).map(str::to_owned),
                id,
                leases: decision.holders.iter().map(|holder| holder.0).collect(),
                home: decision.home.map(|home| home.0),
                reason: decision.reason.name(),
                before_ms: f64::from(decision.before_us) / 1000.0,
                after_ms: f64::from(decision.after_us) / 1000.0,
                model: decision.model.map(hex::encode),
            }
        };
        Ok(self.group().state.read(|rows| catalog::autopilot::history(rows))?.into_iter().map(recorded).collect())
    }

    async fn ask_pilot(&self, question: PilotQuestion) -> Result<Value, AutopilotError> {
        let group = self.group();
        let pilot = group.autopilot.pilot_id().ok_or(AutopilotError::Inactive)?;
        let text = if pilot == group.identity.replica {
            answer(group, question).await
        } else {
            let link = group.links.link_to(pilot).ok_or(AutopilotError::NoPilot)?;
            Request::ask_pilot(question).send(link.as_ref(), QUESTION_TIMEOUT).await.ok().flatten()
        };
        text.and_then(|text| serde_json::from_str(&text).ok()).ok_or(AutopilotError::NoPilot)
    }
}

/// The pilot's response, in JSON; `None` at any other member.
pub(super) async fn answer(group: &Group, question: PilotQuestion) -> Option<String> {
    let autopilot = group.autopilot.clone();
    let answered = blocking(move || {
        let mut pilot = autopilot.pilot.lock();
        let pilot = pilot.as_mut()?;
        pilot.forget(|prefix| autopilot.follower.lock().is_erased(prefix));
        let document = match question {
            PilotQuestion::Overview => {
                json!({ "status": autopilot.status(), "ranges": pilot.summaries(), "avoided": pilot.avoided() })
            }
            PilotQuestion::Explain(prefix) => json!(pilot.explain(&prefix)),
            PilotQuestion::Trace(after_ms) => json!(pilot.frames_after(after_ms).collect::<Vec<_>>()),
        };
        Some(document.to_string())
    });
    answered.await.ok().flatten()
}
