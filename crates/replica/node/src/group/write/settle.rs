//! Repeats a write that met keys which its bucket still inherits from a base, after settling those keys.

use std::time::Instant;

use types::history::{Change, HistoryOp};
use types::{Command, Op, Outcome};

use super::Writes;
use super::accept::{Deadline, Wait, WriteRequest};
use super::ack::Written;
use crate::error::WriteError;
use crate::host::space::Claim;

/// One attempt is enough, unless this member lags behind the coordinator or the bucket gets another base meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// Until it is compacted, a copied body is on disk twice: in the log of the state, and in its tables.
pub(crate) const COPIES_ON_DISK: u64 = 2;

impl Writes {
    /// Settles the keys that a refused command needs, and writes it again with the same deadline.
    pub(super) async fn settle_and_retry(
        &self,
        mut command: Box<Command>,
        wait: Wait,
        deadline: Deadline,
    ) -> Result<Written, WriteError> {
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                // The key range's home may have executed a rollback that this member has not.
                self.write_own(Op::Barrier).await?;
            }
            let settles = {
                let (view, logic) = (self.state.view(), self.cluster.logic());
                catalog::history::name_sources(&view, &mut command.op, logic)
                    .and_then(|()| catalog::history::settles_for(&view, &command.op, logic))
            };
            for settle in settles.map_err(|error| WriteError::Failed(error.to_string()))? {
                let _claim = self.claim_space(&settle)?;
                self.settle(settle).await?;
            }
            let Command { principal, request, op, judged, .. } = *command;
            let accepted = self.accept(WriteRequest { principal, request, op, wait, judged }, deadline)?;
            let mut written = self.write_accepted(accepted, wait, Instant::now()).await?;
            match written.unsettled.take() {
                Some(refused) => command = refused,
                None => return Ok(written),
            }
        }
        Err(WriteError::SlowDown("the bucket is being rolled back repeatedly"))
    }

    /// Proposes a `Settle` until it has handled all its keys. Returns `false` if it was refused, as it is when the base has ended.
    pub(crate) async fn settle(&self, mut op: Op) -> Result<bool, WriteError> {
        loop {
            let Outcome::Progress(progress) = self.write_own(op.clone()).await? else { return Ok(false) };
            let Op::History(history) = &mut op else { return Ok(false) };
            let HistoryOp { change: Change::Settle { keys, .. }, .. } = history.as_mut() else { return Ok(false) };
            if progress.handled as usize >= keys.len() {
                return Ok(true);
            }
            keys.drain(..progress.handled as usize);
        }
    }

    /// A delete marker or the lifting of a lock is admitted on a full disk, but the body that its `Settle` copies first must not use
    /// up the disk. Before cluster version 9, every deletion needs that copy.
    fn claim_space(&self, settle: &Op) -> Result<Option<Claim<'_>>, WriteError> {
        let Op::History(history) = settle else { return Ok(None) };
        let Change::Settle { keys, .. } = &history.change else { return Ok(None) };
        let lens =
            catalog::history::settle_lens(&self.state.view(), &history.bucket, keys, self.state.shared_len_min());
        let len: u64 = lens.map_err(|error| WriteError::Failed(error.to_string()))?.iter().sum();
        if len == 0 {
            return Ok(None);
        }
        let claim = self.host.space.claim(COPIES_ON_DISK * len, COPIES_ON_DISK * self.overlay.len() as u64);
        claim.map(Some).map_err(|refusal| WriteError::DiskFull { free: refusal.free_len, reserve: refusal.kept_len })
    }

    /// Writes an operation of the node that has no body and is never unsettled.
    async fn write_own(&self, op: Op) -> Result<Outcome, WriteError> {
        self.readiness.check_soon().await?;
        let wait = Wait::Commit;
        let accepted = self.accept(
            WriteRequest { principal: String::new(), request: None, op, wait, judged: Vec::new() },
            self.begin(),
        )?;
        Ok(self.write_accepted(accepted, wait, Instant::now()).await?.outcome)
    }
}
