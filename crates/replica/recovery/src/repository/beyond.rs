//! What a backup has that a rescued member lacked, because the member had been down or cut off.

use std::ops::ControlFlow;
use std::path::Path;

use catalog::query;
use catalog::rows::ObjectRow;
use node::export::snapshot::{Kind, Reference};
use node::stopped::{DataFolder, Files, Stagger, open_disk, open_stored};
use serde::Serialize;
use tokio::runtime::Handle;
use types::state::{ReadError, StateRead};
use types::{GroupId, Timestamp};

use super::RepositoryError;
use super::blobs::Repository;
use super::bodies::Rows;
use crate::progress::{Phase, Report, Unit};
use crate::rescue::{Missing, Rescued};
use crate::verify::CACHE_LEN;

/// Versions that are named. The rest are only counted.
const NAMED_MAX: usize = 10_000;

/// A backup, compared with the result of a rescue.
#[derive(Debug, Serialize)]
pub struct Beyond {
    /// The ID of the backup.
    pub backup: String,
    /// The time of its last ledger entry, in Unix milliseconds.
    pub last_entry_ms: u64,
    /// Whether the rescued ledger is proven to have all its entries.
    pub is_contained: bool,
    /// Its versions and delete markers that are newer than the member's stored state, and that the new node lacks.
    pub versions: u64,
    /// The first of those.
    pub objects: Vec<Missing>,
}

/// Compares a backup with the rescued data directory `data`. Blocks, so call it outside the threads of `runtime`.
pub fn beyond_rescue(
    (repository, backup): (&Repository, &str),
    (data, rescued): (&Path, &Rescued),
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Beyond, RepositoryError> {
    let manifest = runtime.block_on(repository.choose(Some(backup)))?;
    let (snapshot, (folder, _)) = (&manifest.snapshot, DataFolder::open(data, false)?);
    let options = Stagger::default().state_options(CACHE_LEN);
    let stored = open_stored(GroupId(rescued.group), open_disk(folder.ledger())?, &folder.state(), options, true)?;
    crate::verify::archive::connect_vaults(&stored.log, &stored.state, [folder.vault()]);
    let is_contained = snapshot.size <= stored.sealer.head().size
        && ledger::tree::root_at(&Files(&stored.log), snapshot.size).is_ok_and(|root| root == snapshot.root);
    let (backup, last_entry_ms) = (backup.to_owned(), snapshot.cut.unix_ms());
    let mut beyond = Beyond { backup, last_entry_ms, is_contained, versions: 0, objects: Vec::new() };
    if is_contained {
        return Ok(beyond);
    }
    let mut phase = Phase::new(report, "comparing with the backup", 0, Unit::Bytes);
    for index in Reference::parse_all(&manifest.indexes)? {
        for blob in runtime.block_on(repository.index(index))?.into_iter().filter(|blob| blob.kind == Kind::Catalog) {
            phase.add(blob.len.into());
            let segment = Rows::parse(runtime.block_on(repository.get(blob))?)?;
            beyond.add(&segment, stored.state.as_ref(), rescued.complete_until)?;
        }
    }
    Ok(beyond)
}

impl Beyond {
    /// An older version that the rescued state lacks was deleted or replaced there.
    fn add(&mut self, segment: &Rows, rescued: &dyn StateRead, after: Timestamp) -> Result<(), ReadError> {
        let mut newer = Vec::new();
        query::each_object(segment, |place, row| {
            newer.extend((!place.is_history && row.order.timestamp > after).then_some((place, row)));
            ControlFlow::Continue(())
        })?;
        for (place, row) in newer {
            if !has_version(rescued, &place.bucket, &place.key, &row)? {
                self.versions += 1;
                let named = Missing {
                    bucket: place.bucket,
                    key: place.key,
                    version: row.version_text(),
                    len: row.len,
                    is_accepted: false,
                };
                self.objects.extend((self.objects.len() < NAMED_MAX).then_some(named));
            }
        }
        Ok(())
    }
}

/// Ignores the timestamp, because a rescue may order an undecided write at another time than the group did.
fn has_version(rows: &dyn StateRead, bucket: &str, key: &str, wanted: &ObjectRow) -> Result<bool, ReadError> {
    let mut is_found = false;
    query::visit_versions(rows, bucket, key, |row| {
        is_found = (row.order.id, row.order.item) == (wanted.order.id, wanted.order.item);
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_found)
}
