//! Every receipt must verify under a policy of the cluster, and its entry must reach the ledger.

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use verify::{Policy, Receipt};

use super::deployment::Deployment;
use super::model::access::ADMIN;
use super::model::verdict::{Check, Checked};
use crate::promises::Promises;

#[derive(Default)]
pub(super) struct Receipts {
    /// Of all groups and epochs so far, oldest first.
    policies: Vec<Policy>,
    promises: Promises,
}

impl Receipts {
    /// Checks the header `x-entangle-receipt`.
    pub(super) fn check(&mut self, live: &mut Deployment, header: &str) -> Result<Checked> {
        let receipt = Receipt::from_bytes(&BASE64.decode(header)?)?;
        self.promises.note(header)?;
        let verifies = |policies: &[Policy]| policies.iter().rev().any(|policy| receipt.verify(policy).is_ok());
        if verifies(&self.policies) {
            return Ok(Ok(()));
        }
        self.fetch_policies(live)?;
        Ok(Check::Record.that(verifies(&self.policies), "a receipt does not verify", header))
    }

    fn fetch_policies(&mut self, live: &mut Deployment) -> Result<()> {
        for group in live.groups() {
            self.policies.push(Policy::from_bytes(&live.route_at(live.serving_in(&group)?, "policy")?)?);
        }
        Ok(())
    }

    /// Looks for the entries of all receipts so far in the ledgers.
    pub(super) fn check_ledgers(&self, live: &mut Deployment) -> Result<Checked> {
        for group in live.groups() {
            let (member, own) = (live.serving_in(&group)?, Promises::default());
            let number = live.document_at(member, "status")?["group"].as_u64().context("the status has no group")?;
            own.take_group(&self.promises, number.try_into()?);
            let client = live.clients.get(&live.members[member].node.endpoint(), ADMIN)?;
            if let Err(error) = live.host.runtime.block_on(own.check(&client)) {
                return Ok(Err(Check::Record.violation("the ledger contradicts a receipt", format!("{error:#}"))));
            }
        }
        Ok(Check::Record.that(self.promises.is_empty(), "a receipt names an unknown group", ()))
    }
}
