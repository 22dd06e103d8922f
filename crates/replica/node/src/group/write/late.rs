//! Repeats a write that was ordered after its deadline.
//!
//! A write can wait for hours at a member that is stalled, cut off or down, while its client retries elsewhere and writes newer
//! data. So the first attempt has a short deadline, and only a write whose client still waits gets a second one.

use std::time::{Duration, Instant};

use types::{Command, Outcome, Refusal};

use super::Writes;
use super::accept::Wait;
use super::ack::Written;
use crate::error::WriteError;
use crate::host::clock;
use crate::host::keys::random;

/// Neither attempt has had an effect.
const TOO_LATE: WriteError = WriteError::SlowDown("the write did not reach a quorum in time");

impl Writes {
    /// The new deadline is the end of the write timeout, counted from the first attempt at `first_ns`.
    pub(super) async fn repeat_late(
        &self,
        refused: Written,
        first_ns: u64,
        wait: Wait,
        began: Instant,
    ) -> Result<Written, WriteError> {
        self.readiness.check_soon().await?;
        let elapsed = Duration::from_nanos(clock::now().mono_ns.saturating_sub(first_ns));
        let (command, left) =
            refused.repeated.zip(self.host.config.write_timeout.checked_sub(elapsed)).ok_or(TOO_LATE)?;
        // The timestamp of the refusal is a reading of the cluster time, even if this member's own clock is wrong.
        let deadline = refused.order.timestamp.plus_ns(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX));
        let command = Command { salt: random(), forwarded: None, deadline: Some(deadline), ..*command };
        let counted = self.count(&command.op)?;
        let written = self.attempt(self.prepare(command, random(), counted)?, wait, began).await?;
        if written.outcome == Outcome::Refused(Refusal::Late) { Err(TOO_LATE) } else { Ok(written) }
    }
}
