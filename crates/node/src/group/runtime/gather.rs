//! Gathers small puts into shared proposals. `driver::pacing` says how long they wait, and `driver::batching` which
//! of them share one.

use catalog::LOGIC_WITH_BATCHES;
use driver::batching;
use types::Command;

use super::run::Loop;
use crate::group::inbox::{Proposal, Submitted};
use crate::host::clock;

/// The puts that wait for more. Between turns they are fewer than a full batch.
#[derive(Default)]
pub(super) struct Gathered {
    puts: Vec<Submitted>,
    /// When the oldest was taken from the inbox.
    since_ns: u64,
}

impl Gathered {
    pub(super) fn is_empty(&self) -> bool {
        self.puts.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Submitted> {
        core::mem::take(&mut self.puts)
    }
}

impl Loop {
    /// When the gathered puts must be proposed.
    pub(super) fn gathered_due_ns(&self) -> Option<u64> {
        let hold = self.waiting.pacer.hold(self.waiting.len(), self.gathered.puts.len());
        let hold_ns = u64::try_from(hold.as_nanos()).unwrap_or(0);
        (!self.gathered.is_empty()).then_some(self.gathered.since_ns + hold_ns)
    }

    /// Takes the small puts out of `requests`, and adds the proposals that are due.
    pub(super) fn gather(&mut self, requests: &mut Vec<Submitted>) {
        if requests.is_empty() && self.gathered.is_empty() {
            return;
        }
        if self.driver.is_alone() || self.group.members.current().logic < LOGIC_WITH_BATCHES {
            return requests.append(&mut self.gathered.puts);
        }
        let now_ns = clock::now().mono_ns;
        if self.gathered.is_empty() {
            self.gathered.since_ns = now_ns;
        }
        self.gathered.puts.extend(requests.extract_if(.., |request| is_small_put(request)));
        if self.gathered_due_ns().is_none_or(|due_ns| now_ns < due_ns) {
            return;
        }
        let puts = self.gathered.puts.drain(..).filter_map(|request| match request {
            Submitted::Write(write) => Some(write),
            _ => None,
        });
        for mut puts in batching::proposals(puts.collect(), &self.group.writes.leased, |write| describe(write)) {
            let proposal = if puts.len() == 1 { puts.pop() } else { Proposal::batch(puts).map(Box::new) };
            requests.extend(proposal.map(Submitted::Write));
        }
    }
}

fn describe(write: &Proposal) -> (&Command, usize) {
    (&write.command, write.submission.body.len())
}

fn is_small_put(request: &Submitted) -> bool {
    let Submitted::Write(write) = request else { return false };
    let (command, len) = describe(write);
    batching::small_put(command, len).is_some()
}
