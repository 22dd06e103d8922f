//! Proposes a write while the copies of its body are still being written, which saves a round trip (`docs/internals/consensus.md`, "Bodies
//! in flight").

use std::time::Instant;

use types::command::BodyInFlight;
use types::{Command, Outcome, Refusal};

use super::Writes;
use super::accept::Wait;
use super::ack::Written;
use crate::error::WriteError;
use crate::group::inbox::Event;
use crate::host::keys::random;

impl Writes {
    /// Returns `None` if the command has had no effect, and must be proposed again once its body is stored.
    pub(super) async fn write_in_flight(
        &self,
        (command, body): (&Command, BodyInFlight),
        wait: Wait,
        began: Instant,
    ) -> Result<Option<Written>, WriteError> {
        // The deadline of the body replaces that of the command, so it must be the earlier one.
        if self.home(command).is_some() || command.deadline.is_some_and(|deadline| deadline < body.deadline) {
            return Ok(None);
        }
        // The loop handles events before requests.
        self.inbox.tell(Event::Body(body.body));
        let command = Command { salt: random(), deadline: None, in_flight: Some(Box::new(body)), ..command.clone() };
        let attempt = async {
            let counted = self.count(&command.op)?;
            self.write_accepted(self.prepare(command, random(), counted)?, wait, began).await
        };
        match attempt.await {
            // It was not proposed.
            Err(WriteError::SlowDown(_)) => Ok(None),
            Err(error) => Err(error),
            Ok(written) => {
                let is_late = written.outcome == Outcome::Refused(Refusal::BodyLate);
                self.host.metrics.overlapped(is_late);
                Ok((!is_late).then_some(written))
            }
        }
    }
}
