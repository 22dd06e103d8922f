//! Gathers small puts into shared proposals. `driver::pacing` says how long they wait, and `driver::batching` which
//! of them share one.

use catalog::LOGIC_WITH_BATCHES;
use driver::batching;

use super::run::Loop;
use crate::group::inbox::{Proposal, Put, Submitted, Write};
use crate::host::clock;

/// The puts that wait for more. Between turns they are fewer than a full batch.
#[derive(Default)]
pub(super) struct Gathered {
    #[expect(clippy::vec_box, reason = "they arrive in boxes")]
    puts: Vec<Box<Put>>,
    /// When the oldest was taken from the inbox.
    since_ns: u64,
}

impl Gathered {
    pub(super) fn is_empty(&self) -> bool {
        self.puts.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Submitted> {
        self.puts.drain(..).map(|put| Submitted::Write(Write::Put(put))).collect()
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
            return requests.extend(self.gathered.take());
        }
        let now_ns = clock::now().mono_ns;
        if self.gathered.is_empty() {
            self.gathered.since_ns = now_ns;
        }
        let puts = requests.extract_if(.., |request| matches!(request, Submitted::Write(Write::Put(_))));
        self.gathered.puts.extend(puts.filter_map(|request| match request {
            Submitted::Write(Write::Put(put)) => Some(put),
            _ => None,
        }));
        if self.gathered_due_ns().is_none_or(|due_ns| now_ns < due_ns) {
            return;
        }
        let puts = core::mem::take(&mut self.gathered.puts);
        for mut puts in batching::proposals(puts, &self.group.writes.leased, |put| (&put.command, put.len)) {
            let write =
                if puts.len() == 1 { puts.pop().map(Write::Put) } else { Proposal::batch(puts).map(Write::Alone) };
            requests.extend(write.map(Submitted::Write));
        }
    }
}
