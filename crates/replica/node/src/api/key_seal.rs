//! The methods of [`Node`] for the seal of its own keys directory.

use async_recursion::async_recursion as boxed;
use catalog::query;
use kms::seal::{Policy, SealError};
use types::ReplicaId;
use types::state::ReadError;
use types::versions::LOGIC_WITH_SEALED_KEYS;

use super::Node;
use crate::error::WriteError;
use crate::host::key_seal::SealStatus;
use crate::jobs::background::Background;

/// Why the seal was not changed.
#[derive(Debug, thiserror::Error)]
pub enum SealChangeError {
    /// The service, the settings or a file is the cause.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The node is stopping, or the cluster version is too old.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Node {
    /// The result of the last check.
    #[must_use]
    pub fn key_seal(&self) -> SealStatus {
        self.group().host.key_seal.status()
    }

    /// Checks the seal now, with a call to the key service.
    #[boxed]
    pub async fn check_key_seal(&self) -> SealStatus {
        self.group().host.key_seal.check(self.config()).await
    }

    /// The nodes that are not members and joined before the last complete key rotation began, so that they lack its keys.
    pub fn locked_out_nodes(&self) -> Result<Vec<ReplicaId>, ReadError> {
        let began = self.group().state.read_shared(query::complete_rotation_start)?;
        let (membership, nodes) = (self.membership(), self.nodes()?);
        let earlier = nodes.iter().filter(|row| Some(row.order) < began);
        Ok(earlier.map(|row| row.node.member.replica).filter(|node| !membership.has(*node)).collect())
    }

    /// Seals the directory under a new directory key or, without a policy, unseals it.
    #[boxed]
    pub async fn change_key_seal(
        &self,
        principal: &str,
        policy: Option<Policy>,
    ) -> Result<SealStatus, SealChangeError> {
        let (group, has) = (Background::of(self.group()).begin().ok_or(WriteError::Stopping)?, self.cluster_version());
        // Until then a member may return to a release that cannot read sealed files.
        if policy.is_some() && has < LOGIC_WITH_SEALED_KEYS {
            return Err(WriteError::Outdated { has, needed: LOGIC_WITH_SEALED_KEYS }.into());
        }
        tracing::info!(principal, sealed = policy.is_some(), "an operator changes the seal of the keys directory");
        Ok(group.host.key_seal.change(self.config(), policy.as_ref()).await?)
    }
}
