//! A copy of a replica's disk that is started beside the original.
//!
//! Peers that have counted more than the copy holds must refuse it, however often it starts. That they still accept the
//! original is checked by the rest of the schedule, in which any refusal of an intact disk is a violation.

use dace::{Claim, Config, Core, Hello, Restore};
use types::{Epoch, GroupId, Incarnation, Timestamp};

use super::node::{Fate, Item};
use super::world::{Applied, World};
use crate::group::check::{Checked, ensure};

impl World {
    /// Starts a copy that lacks the last `items` durable items. Returns whether a peer refused it.
    pub(super) fn start_clone(&mut self, at: usize, items: usize) -> Applied {
        let Some(claim) = self.claim_of_copy(at, items) else { return Ok(false) };
        let (replica, mut is_refused) = (Self::replica(at), false);
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            if !self.is_up(peer) || self.nodes[peer].rolled_back.is_some() {
                continue;
            }
            let (_, counted) = self.nodes[peer].core().read_of(replica).expect("a member");
            let is_overtaken = counted > claim.position;
            // A peer that confirms a copy ends the incarnation of a running original. The mesh prevents that: it gives no
            // link to a second process.
            if !is_overtaken && self.is_up(at) {
                continue;
            }
            self.open.remove(&(at, peer));
            match self.nodes[peer].core().handle_claim(replica, claim) {
                Ok(()) => ensure(!is_overtaken, "refusal", || {
                    format!("replica {} confirms a copy of replica {replica} that ends before {counted}", peer + 1)
                })?,
                Err(refused) => {
                    is_refused = true;
                    self.say(peer, || format!("refuses a copy: {refused}"));
                    if refused.known == claim.last.incarnation {
                        self.check_restarts(at, peer, claim, counted)?;
                    }
                }
            }
        }
        Ok(is_refused)
    }

    fn claim_of_copy(&self, at: usize, items: usize) -> Option<Claim> {
        let node = &self.nodes[at];
        if node.fate == Fate::Gone || node.rolled_back.is_some() {
            return None;
        }
        let members = (0..self.setting.replicas).map(Self::replica).collect();
        let f = u32::try_from(self.setting.faults).expect("few faults");
        let config = Config { group: GroupId(1), replica: Self::replica(at), members, f, epoch: Epoch(1) };
        let mut copy = Core::new(config, Restore { base: node.base.clone(), executed_cut: node.stored }).ok()?;
        for item in &node.items[..node.durable_items.checked_sub(items)?] {
            match item {
                Item::Said(record) => copy.restore_record(record.clone()).ok()?,
                Item::Kept(kept) => copy.restore_kept(kept).ok()?,
            }
        }
        Some(copy.claim())
    }

    /// The refused copy starts regardless, and then again with a journal that has outgrown what the peer counted.
    fn check_restarts(&mut self, at: usize, peer: usize, claim: Claim, counted: u64) -> Checked {
        let (replica, now) = (Self::replica(at), self.nodes[peer].now);
        for (starts, opened) in [(1, claim.position + 1), (2, counted + 1)] {
            let incarnation = Incarnation(claim.last.incarnation.0 + starts);
            let hello = Hello { incarnation, opened, opened_at: Timestamp(now.wall_ns) };
            // On copies of the peer, so that the schedule continues as if this had not happened.
            let (mut greeted, mut asked) = (self.nodes[peer].core().clone(), self.nodes[peer].core().clone());
            let is_accepted = greeted.handle_hello(now, replica, hello).is_ok()
                || asked.handle_claim(replica, Claim { last: hello, position: opened }).is_ok();
            ensure(!is_accepted, "refusal", || {
                format!("replica {} accepts a refused copy of replica {replica} after {starts} starts", peer + 1)
            })?;
        }
        Ok(())
    }
}
