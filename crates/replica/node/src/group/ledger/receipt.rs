//! Receipt files, for a client of this group or of another one.

use std::time::Duration;

use ledger::policy::Policy;
use ledger::receipt::{Proof, Receipt, ReceiptFile};
use ledger::side::{self, SideRecord};
use types::OrderKey;

use super::Ledger;
use crate::error::{ProofError, WriteError};

/// How long a request waits for its entry to reach the ledger.
pub(crate) const RECEIPT_TIMEOUT: Duration = Duration::from_secs(10);

impl Ledger {
    /// The receipt of an entry with its side record; `None` if there is none, it was erased, or it has other `names`.
    pub(crate) async fn receipt_file(
        &self,
        order: OrderKey,
        names: Option<(&str, &str)>,
    ) -> Result<Option<String>, WriteError> {
        let late = |_| WriteError::NotReady("its ledger has not reached this order key yet".to_owned());
        tokio::time::timeout(RECEIPT_TIMEOUT, self.wait_included(order)).await.map_err(late)?;
        let inclusion = match self.inclusion(order) {
            Err(ProofError::NotFound | ProofError::Lost) => return Ok(None),
            found => found.map_err(unusable)?,
        };
        if inclusion.side.is_empty() {
            return Ok(None);
        }
        // The order key may belong to another object, which the caller was not authorized for.
        if names.zip(side::names(&inclusion.side).map_err(unusable)?).is_some_and(|(wanted, found)| wanted != found) {
            return Ok(None);
        }
        let mut receipt = Receipt::new(Proof::Included(inclusion.proof));
        receipt.side = Some(SideRecord::from_bytes(&inclusion.side).map_err(unusable)?);
        let untrusted_policy = Policy::from_bytes(self.policy().as_bytes()).ok();
        ReceiptFile { receipt, untrusted_policy }.to_text().map(Some).map_err(unusable)
    }
}

fn unusable(error: impl std::fmt::Display) -> WriteError {
    WriteError::NotReady(format!("it cannot make the receipt: {error}"))
}
