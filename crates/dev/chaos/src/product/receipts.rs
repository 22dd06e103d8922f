//! Every receipt must verify under a policy of the cluster, and its entry must reach the ledger.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use verify::{Policy, Receipt};

use super::deployment::Deployment;
use super::deployment::cli::{UNVERIFIED, items};
use super::model::access::ADMIN;
use super::model::verdict::{Check, Checked};
use crate::promises::Promises;

#[derive(Default)]
pub(super) struct Receipts {
    /// Of all groups and epochs so far, oldest first.
    policies: Vec<Policy>,
    promises: Promises,
    /// The entries whose loss was accepted, by the name of their group.
    gaps: BTreeMap<String, Vec<Range<u64>>>,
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
            let member = live.serving_in(&group)?;
            let own = Promises::with_gaps(self.gaps.get(&group).cloned().unwrap_or_default());
            own.take_group(&self.promises, number_of(live, &group)?);
            let client = live.clients.get(&live.members[member].node.endpoint(), ADMIN)?;
            if let Err(error) = live.host.runtime.block_on(own.check(&client)) {
                return Ok(Err(Check::Record.violation("the ledger contradicts a receipt", format!("{error:#}"))));
            }
        }
        Ok(Check::Record.that(self.promises.is_empty(), "a receipt names an unknown group", ()))
    }

    /// Allows the gaps that a group reports after a loss. A gap at any other time is a violation.
    pub(super) fn accept_gaps(&mut self, live: &mut Deployment, group: &str) -> Result<()> {
        let storage = live.document_at(live.serving_in(group)?, "storage")?;
        let gaps =
            items(&storage["gaps"]).iter().filter_map(|gap| Some(gap["first"].as_u64()?..gap["last"].as_u64()? + 1));
        self.gaps.insert(group.to_owned(), gaps.collect());
        Ok(())
    }

    pub(super) fn lost_entries(&self, group: &str) -> u64 {
        self.gaps.get(group).into_iter().flatten().map(|gap| gap.end - gap.start).sum()
    }

    /// Runs `ledger verify`, which must pass with the accepted gaps, and only with them.
    pub(super) fn verify_ledgers(&self, live: &mut Deployment) -> Result<Checked> {
        let mut flags = String::new();
        for group in live.groups() {
            for gap in self.gaps.get(&group).into_iter().flatten() {
                flags += &format!(" --allow-gap={}:{}-{}", number_of(live, &group)?, gap.start, gap.end - 1);
            }
        }
        if !flags.is_empty() {
            let plain = live.cli(0, "ledger verify")?;
            Check::Record.that(plain.code == UNVERIFIED, "verification hides a gap", plain)?;
        }
        let verified = live.cli(0, &format!("ledger verify{flags}"))?;
        Ok(Check::Record.that(verified.is_ok(), "the ledger does not verify", verified))
    }
}

fn number_of(live: &mut Deployment, group: &str) -> Result<u32> {
    let status = live.document_at(live.serving_in(group)?, "status")?;
    Ok(status["group"].as_u64().context("the status has no group")?.try_into()?)
}
