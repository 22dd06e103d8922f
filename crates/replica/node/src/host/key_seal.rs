//! Whether the keys directory is sealed, and whether the next start could open it (`docs/encryption.md#seal-the-keys`).

use files::sealed::{self, Record};
use kms::seal::{Directory, Policy, SealError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::NodeConfig;

/// The state of a keys directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SealState {
    /// Not sealed.
    #[default]
    Plain,
    /// Every secret is encrypted, and both the service and the recovery key open the directory.
    Sealed,
    /// The next start would wait or fail.
    Blocked,
    /// The private recovery key is on this machine, and the node starts with it.
    Recovery,
    /// A secret is not encrypted, the recovery key would not work, or the settings name other keys.
    #[serde(other)]
    Incomplete,
}

impl SealState {
    /// Every state.
    pub const ALL: [Self; 5] = [Self::Plain, Self::Sealed, Self::Blocked, Self::Recovery, Self::Incomplete];

    /// The name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["plain", "sealed", "blocked", "recovery", "incomplete"][self as usize]
    }
}

/// The result of the last check.
#[derive(Clone, Debug, Default)]
pub struct SealStatus {
    /// The summary.
    pub state: SealState,
    /// The keys that open the directory.
    pub policy: Option<Policy>,
    /// The secret files that the current directory key does not protect.
    pub plain_files: Vec<String>,
    /// What is wrong.
    pub problem: Option<String>,
}

pub(crate) struct KeySeal {
    status: Mutex<SealStatus>,
    /// Held for a check or a change, so that no check sees half of a change.
    turn: tokio::sync::Mutex<()>,
}

impl KeySeal {
    pub(super) fn new(config: &NodeConfig) -> Self {
        Self { status: Mutex::new(inspect(config.keys_directory(), Ok(()))), turn: tokio::sync::Mutex::default() }
    }

    pub(crate) fn status(&self) -> SealStatus {
        self.status.lock().clone()
    }

    /// Does what the next start would do to open the directory.
    pub(crate) async fn check(&self, config: &NodeConfig) -> SealStatus {
        let _turn = self.turn.lock().await;
        self.refresh(config).await
    }

    /// Seals under a new directory key or, without a policy, unseals.
    pub(crate) async fn change(&self, config: &NodeConfig, policy: Option<&Policy>) -> Result<SealStatus, SealError> {
        let (_turn, directory) = (self.turn.lock().await, config.keys_directory());
        let changed = match policy {
            Some(policy) => directory.seal(policy).await,
            None => directory.unseal().await,
        };
        let status = self.refresh(config).await;
        changed.map(|()| status)
    }

    async fn refresh(&self, config: &NodeConfig) -> SealStatus {
        let directory = config.keys_directory();
        let opened = match Record::read(directory.path) {
            // One lost request is no outage.
            Ok(Some(record)) => match directory.unlock(&record).await {
                Ok(()) => Ok(()),
                Err(_) => directory.unlock(&record).await,
            },
            _ => Ok(()),
        };
        let status = inspect(directory, opened);
        self.status.lock().clone_from(&status);
        status
    }
}

fn inspect(directory: Directory<'_>, opened: Result<(), SealError>) -> SealStatus {
    let blocked = |problem| SealStatus { state: SealState::Blocked, problem: Some(problem), ..SealStatus::default() };
    let record = match Record::read(directory.path) {
        Ok(Some(record)) => record,
        Ok(None) if sealed::has_sealed_keys(directory.path) => {
            return blocked("the file `seal` is missing; run `entangle seal on` before the node stops".to_owned());
        }
        Ok(None) => return SealStatus::default(),
        Err(error) => return blocked(error.to_string()),
    };
    let (policy, plain_files) = (Policy::of(&record), sealed::files_without(directory.path, record.field("id")));
    let incomplete = |problem: String| (SealState::Incomplete, Some(problem));
    let (state, problem) = match (opened, &policy, &plain_files) {
        (Err(error), ..) => (SealState::Blocked, Some(error.to_string())),
        (.., Err(error)) => (SealState::Blocked, Some(error.to_string())),
        (_, Err(error), _) => incomplete(error.to_string()),
        (.., Ok(names)) if !names.is_empty() => {
            incomplete(format!("the current seal does not cover {}; run `entangle seal on`", names.join(", ")))
        }
        _ if directory.unapplied(&record).is_some() => {
            incomplete("the settings name other keys than the seal has; run `entangle seal on`".to_owned())
        }
        _ if directory.settings.recovery_file.is_some() => {
            let advice = "the private recovery key is on this machine; remove seal.recovery_file, and restart the node";
            (SealState::Recovery, Some(advice.to_owned()))
        }
        _ => (SealState::Sealed, None),
    };
    SealStatus { state, policy: policy.ok(), plain_files: plain_files.unwrap_or_default(), problem }
}
