//! Imports: versions that keep the date and ETag of another store, and the rules that protect local writes from them.
//!
//! An import changes a key only while its current version is imported and no client has removed an imported version of it. A
//! removal leaves no version behind to show that, so it writes a tombstone. A restore from a backup may revive such a key, but never
//! writes above a client's object. `docs/internals/formats/import.md` has the layouts.

pub use crate::logic::{LOGIC_WITH_IMPORTS, LOGIC_WITH_REVIVALS, LOGIC_WITH_SOURCES};

use core::ops::ControlFlow;

use types::command::Versioning;
use types::state::{ReadError, StateRead, Table};

use crate::draft::Draft;
use crate::query;
use crate::rows::import::{TombstoneRow, tombstone_key};
use crate::rows::{BucketRow, ObjectRow, Row, key};

/// All that decides what an import may do to a key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyState {
    /// Its versions, newest first; no more than were asked for.
    pub versions: Vec<ObjectRow>,
    /// It has more versions than were asked for.
    pub is_truncated: bool,
    /// If clients have removed or replaced imported versions: the latest `Last-Modified` among those.
    pub removed_until_ms: Option<u64>,
    /// A restore has written to the key since the last such removal.
    pub is_revived: bool,
}

/// Reads up to `versions_max` versions of a key, and its tombstone.
pub fn key_state(
    state: &dyn StateRead,
    (bucket_name, bucket): (&str, &BucketRow),
    object: &str,
    versions_max: usize,
) -> Result<KeyState, ReadError> {
    let draft = Draft::new(state);
    let tombstone: Option<TombstoneRow> = draft.row(&tombstone_key(bucket, object))?;
    let is_revived = tombstone.as_ref().is_some_and(|row| row.is_revived);
    let removed_until_ms = tombstone.map(|row| row.modified_ms);
    let mut found = KeyState { removed_until_ms, is_revived, ..KeyState::default() };
    let Some(current) = query::object(state, bucket_name, object, None)? else { return Ok(found) };
    let mut rows = vec![Ok(current)];
    if bucket.versioning != Versioning::Off {
        draft.scan_prefix(Table::Catalog, &key::versions_of(bucket_name, object), &mut |_, value| {
            if rows.len() >= versions_max {
                found.is_truncated = true;
                return ControlFlow::Break(());
            }
            rows.push(ObjectRow::from_value(value));
            ControlFlow::Continue(())
        })?;
    }
    found.versions = rows.into_iter().collect::<Result<_, _>>()?;
    Ok(found)
}
