//! Moves the long bodies that older releases stored as rows into packs, in one pass over their keys.

use bytes::Bytes;

use super::index::MIGRATION;
use super::readers::Fence;
use super::write::Batch;
use super::{PACKED_LEN_MIN, Progress, Shared};
use crate::state::StateError;
use crate::state::rows::{RowStore, Rows, Space};

/// One step reads this share of a pack, which bounds the time for which batches wait.
const STEP_SHARE: u64 = 8;
/// The first byte of the stored position. The next key follows `RUNNING`.
const RUNNING: u8 = 0;
const DONE: u8 = 1;

/// How far the migration has come.
#[derive(Default)]
pub(super) struct Migration {
    /// The key at which it continues; `None` once it is done.
    next: Option<Bytes>,
    /// The views that keep old rows on the disk, and the bytes that were moved since those views were noted.
    readers: Fence,
    moved_len: u64,
}

impl Migration {
    /// If the position cannot be read, the migration begins again.
    pub(super) fn load(rows: &dyn Rows) -> Self {
        let next = match rows.get(Space::PackIndex, MIGRATION) {
            Ok(Some(stored)) => (stored.first() == Some(&RUNNING)).then(|| stored.slice(1..)),
            Ok(None) | Err(_) => Some(Bytes::new()),
        };
        Self { next, readers: Fence::default(), moved_len: 0 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// Moves the next bodies in one batch. Returns their bytes too.
    pub(super) fn step<S: RowStore>(&mut self, state: &Shared<S>) -> Result<(Progress, u64), StateError> {
        let Some(start) = &self.next else { return Ok((Progress::Idle, 0)) };
        if self.moved_len >= state.files.pack_len {
            if !self.readers.has_passed() {
                return Ok((Progress::WaitsForReaders, 0));
            }
            (self.readers, self.moved_len) = (state.readers.fence(), 0);
        }
        let unreadable = |error| state.files.unreadable_index(error);
        let (mut long, mut read_len, mut next) = (Vec::new(), 0, None);
        for row in state.rows.view().range(Space::BODIES, start, b"") {
            let (key, value) = row.map_err(unreadable)?;
            if read_len >= state.files.pack_len / STEP_SHARE {
                next = Some(Bytes::copy_from_slice(&key));
                break;
            }
            read_len += (key.len() + value.len()) as u64;
            long.extend((value.len() >= PACKED_LEN_MIN).then_some((key, value)));
        }
        let len = long.iter().map(|(_, value)| value.len() as u64).sum();
        state.admit(len)?;
        let mut appender = state.writing.lock();
        let mut batch = Batch::new(&state.rows, &state.files, &mut appender);
        for (key, value) in long {
            // The body may have been deleted or replaced since the scan.
            if state.rows.get(Space::BODIES, &key).map_err(unreadable)?.as_ref() == Some(&value) {
                batch.write(key, Some(value))?;
            }
        }
        let position = next.as_ref().map_or_else(|| vec![DONE], |next| [&[RUNNING], &next[..]].concat());
        batch.edit.set(Space::PackIndex, Bytes::from_static(MIGRATION), Some(position.into()));
        batch.commit(Vec::new(), None)?;
        (self.next, self.moved_len) = (next, self.moved_len + len);
        Ok((Progress::Worked, len))
    }
}
