//! The methods of [`Node`] for ledgers that removed groups hand over.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use catalog::rows::GroupRow;
use ledger::PlaceFile;
use types::{Epoch, GroupId, OrderKey};

use super::Node;
use super::audit::{self, LogPage, LogQuery};
use crate::error::{ProofError, WriteError};
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::ledger::{Inclusion, Ledger};
use crate::jobs::archive::inherit;
use crate::net::groups::{Bequest, Call, Copied, Failure};

/// How long an heir may take to copy one segment.
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
/// A handover ends after this many refused steps in a row.
const REFUSALS_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The ledger of a removed group. Its methods are those of [`Node`] for the group's own ledger, and may block.
pub struct InheritedLedger(Ledger);

impl Node {
    /// The group that serves the ledger of a group; `None` if that was removed without an heir.
    #[boxed]
    pub async fn ledger_keeper(&self, id: GroupId) -> Result<Option<GroupId>, WriteError> {
        match self.map().ledger_keeper(id) {
            None => Ok(self.refresh_map().await?.ledger_keeper(id)),
            known => Ok(known),
        }
    }

    /// The ledger that a group has handed over to this node's group, if it has.
    #[boxed]
    pub async fn inherited_ledger(&self, id: GroupId) -> Result<Option<InheritedLedger>, ProofError> {
        // Like the group's own ledger, it is served without a quorum too.
        let _ = tokio::time::timeout(CALL_TIMEOUT, self.catch_up_shared()).await;
        Ok(self.group().ledger.inherited(id).await?.map(InheritedLedger))
    }

    /// In the root: has `heir` copy and verify the ledger that `author` wrote and `source` has. Continues an earlier attempt.
    #[boxed]
    pub async fn copy_ledger(&self, author: &GroupRow, source: GroupId, heir: GroupId) -> Result<(), WriteError> {
        self.bequeath(
            Bequest { ledger: author.profile.group, lineage: author.lineage(), source, is_abandoned: false },
            heir,
        )
        .await
    }

    /// In the root: has `heir` delete what it has copied before the handover was given up.
    #[boxed]
    pub async fn delete_ledger_copy(
        &self,
        author: &GroupRow,
        source: GroupId,
        heir: GroupId,
    ) -> Result<(), WriteError> {
        self.bequeath(
            Bequest { ledger: author.profile.group, lineage: author.lineage(), source, is_abandoned: true },
            heir,
        )
        .await
    }

    async fn bequeath(&self, bequest: Bequest, heir: GroupId) -> Result<(), WriteError> {
        let mut refusals = 0;
        let failed = |reason| WriteError::GroupUnreachable { group: heir, reason };
        loop {
            let copied = if heir == self.group_id() {
                Box::pin(inherit::step(self.group(), bequest)).await.map_err(Failure::declined)
            } else {
                Box::pin(self.group().cluster.call(heir, &Call::Inherit(bequest), STEP_TIMEOUT)).await
            };
            match copied.map_err(|failure| failed(failure.to_string()))? {
                Copied::All => return Ok(()),
                Copied::Part => refusals = 0,
                Copied::Refused(reason) if refusals >= REFUSALS_MAX => return Err(failed(reason)),
                Copied::Refused(_) => {
                    refusals += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

impl InheritedLedger {
    /// The last checkpoint that the group has signed.
    #[must_use]
    pub fn checkpoint(&self) -> Vec<u8> {
        self.0.checkpoint().to_vec()
    }

    /// The group's last trust file.
    #[must_use]
    pub fn policy(&self) -> String {
        self.0.policy()
    }

    /// See [`Node::handover`].
    #[must_use]
    pub fn handover(&self, epoch: Epoch) -> Option<Vec<u8>> {
        self.0.handover(epoch)
    }

    /// See [`Node::tile`].
    pub fn tile(&self, path: &str) -> Result<Bytes, ProofError> {
        self.0.tile(path)
    }

    /// See [`Node::inclusion`].
    pub fn inclusion(&self, order: OrderKey) -> Result<Inclusion, ProofError> {
        self.0.inclusion(order)
    }

    /// See [`Node::log_place`].
    pub fn log_place(&self, order: OrderKey) -> Result<PlaceFile, ProofError> {
        self.0.log_place(order)
    }

    /// See [`Node::search_log`].
    pub fn search_log(&self, query: &LogQuery) -> Result<LogPage, ProofError> {
        audit::search(&self.0.log, self.0.head().size, query)
    }
}
