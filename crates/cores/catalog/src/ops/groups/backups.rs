//! `*` The root's record of backups.

use bytes::Bytes;
use types::state::ReadError;

use crate::context::Run;
use crate::rows::key::groups as place;
use crate::rows::{BackupsRow, CompleteBackup};

/// Unfinished backups that the root remembers. One more drops the oldest.
const BEGUN_MAX: usize = 256;

pub(super) fn begin(run: &mut Run<'_>, created_ms: u64) -> Result<(), ReadError> {
    let mut row = run.draft.row::<BackupsRow>(place::BACKUPS)?.unwrap_or_default();
    if row.begun.len() >= BEGUN_MAX {
        row.begun.remove(0);
    }
    row.begun.push((created_ms, run.timestamp));
    run.draft.put_row(place::BACKUPS, &row);
    Ok(())
}

/// A backup whose beginning is unknown covers no move: it may be of a root that a restore has replaced.
pub(super) fn complete(run: &mut Run<'_>, created_ms: u64, sealed_secret: Bytes) -> Result<(), ReadError> {
    let mut row = run.draft.row::<BackupsRow>(place::BACKUPS)?.unwrap_or_default();
    if let Some(&(_, position)) = row.begun.iter().find(|(name, _)| *name == created_ms) {
        row.complete = Some(position);
        row.begun.retain(|(name, begun)| *begun > position && *name != created_ms);
    }
    row.last = Some(CompleteBackup { created_ms, access_key: run.command.principal.clone(), sealed_secret });
    run.draft.put_row(place::BACKUPS, &row);
    Ok(())
}
