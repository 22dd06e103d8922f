//! Removes erased commands from this member's journals, by continuing in new segments and trimming the old ones.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use store::journal::Writer;

use super::error::EraseError;
use crate::group::handle::Group;
use crate::host::epochs::EpochFolders;
use crate::host::lifetime::blocking;
use crate::jobs::journals::ask_to_trim;

/// How long something may take that is to come by itself, before it is asked for again.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A purge of the journals, which resumes after an error.
#[derive(Default)]
pub(super) struct JournalPurge {
    renewals: u8,
    /// The journals, each with the segment that the last renewal began.
    renewed: Vec<(Weak<Writer>, u64)>,
}

impl JournalPurge {
    pub(super) fn has_begun(&self) -> bool {
        self.renewals > 0
    }

    /// Renews and trims twice. Until the first trim, the core still knows the erased commands and their leases. A recovery of such
    /// a command writes its body into the new segment, and that segment's header repeats the grants of the old base.
    pub(super) async fn run(&mut self, group: &Arc<Group>) -> Result<(), EraseError> {
        loop {
            if self.has_begun() {
                trim_journals(group, &self.renewed).await?;
            }
            if self.renewals == 2 {
                return Ok(());
            }
            self.renewed = renew_journals(group).await?;
            self.renewals += 1;
        }
    }
}

/// Waits for something that was asked for.
pub(super) async fn soon(is_there: impl Fn() -> bool, late: EraseError) -> Result<(), EraseError> {
    let began = Instant::now();
    while !is_there() {
        if began.elapsed() > TIMEOUT {
            return Err(late);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Has all journals go on in new segments.
async fn renew_journals(group: &Arc<Group>) -> Result<Vec<(Weak<Writer>, u64)>, EraseError> {
    let writers = group.host.writers.lock().live();
    let renew = move || {
        let renewed = writers.iter().map(|writer| Ok((Arc::downgrade(writer), writer.renew()?)));
        renewed.collect::<Result<_, store::journal::AppendError>>()
    };
    let renewed = blocking(renew).await.map_err(|_| EraseError::Stopping)?;
    renewed.map_err(EraseError::from)
}

/// Waits until the segments before are gone: with them go the commands, and copies of those of other members.
async fn trim_journals(group: &Arc<Group>, renewed: &[(Weak<Writer>, u64)]) -> Result<(), EraseError> {
    let folders = EpochFolders::new(&group.host.config.data);
    let are_gone = || {
        let live = group.host.writers.lock().live().len();
        let is_renewed = |(writer, sequence): &(Weak<Writer>, u64)| {
            writer.upgrade().is_none_or(|writer| writer.reader().oldest() >= *sequence)
        };
        renewed.iter().all(is_renewed) && folders.journals().is_ok_and(|journals| journals <= live)
    };
    if are_gone() {
        return Ok(());
    }
    ask_to_trim(group).await;
    soon(are_gone, EraseError::JournalsNotTrimmed).await
}
