//! Ledgers that change hands: the closing of this group's own, and readers for those in its archive that other groups wrote.
//!
//! An inherited ledger is read like one whose entries are all archived. Its hashes above level 0 are kept in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use ledger::{Entry, SignedCheckpoint};
use parking_lot::Mutex;
use store::disk::MemDisk;
use store::log::{Archive, LogError, LogFiles, LogRow, NameIndex};
use store::state::State as _;
use types::archive::{Closing, TILE_ENTRIES, inherited_base, inherited_from};
use types::limits::COMMAND_LEN_MAX;
use types::{Epoch, GroupId, OrderKey, Timestamp};

use super::Ledger;
use super::certified::Certified;
use super::demand::Demand;
use crate::host::lifetime::blocking_here;
use crate::replica::archive::{tile_roots, unreadable};
use crate::replica::seal::Head;

/// Bytes of the handovers in a closing. The oldest give way.
const HANDOVERS_LEN_MAX: usize = COMMAND_LEN_MAX / 2;
/// How long a reader waits for the stored state to have a handover that has just ended.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// The logs that were opened, each with the lineage and the entries that its copy had then. At most one for each group.
pub(super) type OpenLogs = Mutex<BTreeMap<GroupId, ((OrderKey, u64), Arc<LogFiles>)>>;

impl Ledger {
    /// Waits for a checkpoint of everything that this member has executed, which the witnesses have cosigned if there are any.
    pub(crate) async fn closing(&self) -> Closing {
        let order = OrderKey { timestamp: self.state.overlay.newest_timestamp(), ..OrderKey::default() };
        let _hurry = self.demand.hurry();
        self.wait_included(order).await;
        let mut certified = self.certified().clone();
        if !self.host.config.cosigning.witnesses.is_empty() {
            self.witnesses.wait_witnessed(order).await;
            certified = self.witnesses.newest();
        }
        let (epochs, mut len) = ((2..=self.members.current().epoch.0).rev().map(Epoch), 0);
        let handovers = epochs.filter_map(|epoch| Some((epoch, String::from_utf8(self.handover(epoch)?).ok()?)));
        let handovers = handovers.take_while(|(_, text)| {
            len += text.len();
            len <= HANDOVERS_LEN_MAX
        });
        Closing {
            size: certified.head.size,
            checkpoint: String::from_utf8_lossy(&self.checkpoint_of(&certified)).into_owned(),
            policy: self.policy(),
            handovers: handovers.collect(),
        }
    }

    /// The ledger that `group` has handed over, for reading only; `None` unless a copy was completed.
    pub(crate) async fn inherited(&self, group: GroupId) -> Result<Option<Self>, LogError> {
        let executed = self.state.read(|rows| query::inherited_ledger(rows, group)).map_err(unreadable)?;
        let Some(closing) = executed.and_then(|row| row.closing) else { return Ok(None) };
        let mut copy = blocking_here(|| self.inherited_log(group))?;
        if copy.1 < closing.size {
            let stored = tokio::time::timeout(STORE_TIMEOUT, self.wait_signed(self.state.overlay.newest_timestamp()));
            stored.await.map_err(|_| unreadable("this member has not stored the inherited ledger yet"))?;
            copy = blocking_here(|| self.inherited_log(group))?;
        }
        let root = SignedCheckpoint::from_bytes(closing.checkpoint.as_bytes()).map_err(unreadable)?.checkpoint().root;
        // With this cut, no reader waits for further entries.
        let head = Head { cut: Timestamp(u64::MAX), size: closing.size, root };
        let (host, identity, members) = (self.host.clone(), self.identity.clone(), self.members.clone());
        let ledger =
            Self::new(host, identity, members, self.state.clone(), copy.0, Demand::new(|| {})).map_err(unreadable)?;
        ledger.published.send_replace(head);
        ledger.certified.send_replace(Certified::complete(head, None, closing.checkpoint.clone().into_bytes()));
        Ok(Some(Self { closing: Some(closing), ..ledger }))
    }

    /// The log that has the entry at an index of the archive, and the index of that log's first entry. Blocks.
    pub(crate) fn log_at(&self, index: u64) -> Result<(Arc<LogFiles>, u64), LogError> {
        let Some(group) = inherited_from(index) else { return Ok((self.log.clone(), 0)) };
        Ok((self.inherited_log(group)?.0, inherited_base(group)))
    }

    /// What the stored state has of another group's ledger, and its entries without the padding. Blocks.
    pub(crate) fn inherited_log(&self, group: GroupId) -> Result<(Arc<LogFiles>, u64), LogError> {
        let (view, base) = (self.state.stored().snapshot(), inherited_base(group));
        let row = query::inherited_ledger(view.as_ref(), group).map_err(unreadable)?;
        let (lineage, entries) = row.map(|row| (row.lineage, row.entries)).unwrap_or_default();
        let mut open = self.inherited.lock();
        if let Some((_, log)) = open.get(&group).filter(|(known, _)| *known == (lineage, entries)) {
            return Ok((log.clone(), entries));
        }
        let log = Arc::new(LogFiles::open(Arc::new(MemDisk::new()))?);
        if entries > 0 {
            let floor = entries.next_multiple_of(TILE_ENTRIES);
            log.begin_at(floor, &mut |tile| tile_roots(view.as_ref(), base / TILE_ENTRIES + tile))?;
        }
        log.set_archive(Arc::new(Shifted { archive: self.log.archive()?, base }));
        open.insert(group, ((lineage, entries), log.clone()));
        Ok((log, entries))
    }
}

/// The part of an archive that begins at `base`.
struct Shifted {
    archive: Arc<dyn Archive>,
    base: u64,
}

impl Shifted {
    fn range(&self, range: &Range<u64>) -> Range<u64> {
        range.start - self.base..range.end - self.base
    }

    fn error(&self, error: LogError) -> LogError {
        if let LogError::Lost(gap) = &error { LogError::Lost(self.range(gap)) } else { error }
    }
}

impl Archive for Shifted {
    fn tile(&self, tile: u64) -> Result<Arc<[LogRow]>, LogError> {
        self.archive.tile(self.base / TILE_ENTRIES + tile).map_err(|error| self.error(error))
    }

    fn segment(&self, index: u64) -> Result<(Range<u64>, [u8; Entry::LEN]), LogError> {
        let (entries, first) = self.archive.segment(self.base + index).map_err(|error| self.error(error))?;
        Ok((self.range(&entries), first))
    }

    fn names(&self, index: u64) -> Result<(Range<u64>, Option<NameIndex>), LogError> {
        self.archive.names(self.base + index).map(|(entries, names)| (self.range(&entries), names))
    }

    fn reload(&self, tile: u64) -> Result<(), LogError> {
        self.archive.reload(self.base / TILE_ENTRIES + tile)
    }
}
