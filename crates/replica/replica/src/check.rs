//! Finds damage in the stored state and in the ledger's files, for the scrub and for a start that has failed.

use core::ops::ControlFlow;

use bytes::Bytes;
use catalog::digest::StateDigest;
use catalog::query::{self, BodyOwner, InlineBody};
use store::log::{LogError, LogFiles};
use store::state::{FjallState, StateError};
use types::state::{BodyDigest, ReadError, StateRead, Table, VisitDigest};

use super::log::check_row;
use super::seal::SealMarker;

/// Damaged inline bodies that a check names. The next check finds the others.
pub const BODIES_NAMED_MAX: usize = 10_000;

/// Gets the bytes read since its last call, and ends a check by returning false.
pub type Progress<'a> = dyn FnMut(u64) -> bool + 'a;

/// What is wrong with a state.
#[derive(Default)]
pub struct StateDamage {
    /// A file fails its checksum.
    pub files: Option<String>,
    /// The operating system refused to read that file, which may be intact.
    pub are_files_unreadable: bool,
    /// The catalog cannot be read, or does not match its digest.
    pub catalog: Option<String>,
    /// The outcomes that are kept for retries cannot be read.
    pub retries: Option<String>,
    /// The inline bodies that are damaged.
    pub bodies: Vec<DamagedBody>,
}

/// An inline body that is missing or does not match its digest.
pub struct DamagedBody {
    /// What the body belongs to.
    pub owner: BodyOwner,
    /// The catalog's description of the body.
    pub body: InlineBody,
    /// It has no row, so a copy of the state loses nothing of it.
    pub is_missing: bool,
    /// Why the operating system refused to read it. Only [`check_state`] sets this.
    pub read_failure: Option<String>,
}

impl StateDamage {
    /// The worst of it, if there is any.
    pub fn summary(&self) -> Option<String> {
        let bodies = || (!self.bodies.is_empty()).then(|| format!("{} inline bodies are damaged", self.bodies.len()));
        self.catalog.clone().or_else(|| self.retries.clone()).or_else(bodies).or_else(|| self.files.clone())
    }
}

/// Reads every file and every row. The result is incomplete if `progress` has ended the check.
pub fn check_state(state: &FjallState, progress: &mut Progress<'_>) -> StateDamage {
    let files = state.check_files(progress).err();
    let mut damage = StateDamage {
        are_files_unreadable: matches!(files, Some(StateError::Io { .. })),
        files: files.map(|error| error.to_string()),
        ..StateDamage::default()
    };
    let rows = state.frozen_rows().map_err(|error| ReadError(error.to_string())).and_then(|(view, marker)| {
        let Some(marker) = marker else { return Ok(()) };
        let marker = SealMarker::from_bytes(&marker).map_err(|error| ReadError(error.to_string()))?;
        let retries = scan(view.as_ref(), Table::Retry, progress, |_, _| {});
        damage.retries = retries.err().map(|error| format!("the outcomes that are kept for retries: {error}"));
        let mut digest = StateDigest::new();
        if scan(view.as_ref(), Table::Catalog, progress, |key, value| digest.add(key, value))?
            && digest.to_bytes()[..] != marker.digest[..]
        {
            return Err(ReadError("its rows do not match the digest that they were sealed with".to_owned()));
        }
        // The bodies are read from the present state, so that the packs of deleted ones can be removed during a long check.
        let read = |body: InlineBody| match inline_body(state, body)? {
            None => Ok(has_body(view.as_ref(), &body.key)?.then_some(0)),
            Some(bytes) => Ok(Some(bytes.len())),
        };
        damage.bodies = damaged_by(view.as_ref(), &read, progress)?;
        damage.bodies.retain_mut(|damaged| {
            damaged.read_failure = state.read_failure(Table::Bodies, &damaged.body.key).map(|error| error.to_string());
            // The first read may have met an error that has passed.
            !matches!(read(damaged.body), Ok(Some(_)))
        });
        Ok(())
    });
    damage.catalog = rows.err().map(|error| format!("the catalog: {error}"));
    damage
}

/// The inline bodies that do not match their digests.
pub fn damaged_bodies(view: &dyn StateRead, progress: &mut Progress<'_>) -> Result<Vec<DamagedBody>, ReadError> {
    damaged_by(view, &|body| Ok(inline_body(view, body)?.map(|bytes| bytes.len())), progress)
}

/// The keys and digests of the inline bodies in the catalog of a view.
pub fn named_bodies(view: &dyn StateRead) -> impl Fn(&mut VisitDigest<'_>) -> Result<(), ReadError> {
    move |visit| {
        query::each_inline_body(view, |_, body| {
            visit(&body.key, BodyDigest { len: u32::try_from(body.len).unwrap_or(u32::MAX), hash: body.digest })
        })
    }
}

fn has_body(view: &dyn StateRead, key: &[u8]) -> Result<bool, ReadError> {
    let mut is_found = false;
    view.scan_digests(key, &[key, &[0]].concat(), &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found)
}

/// `read` checks a body and returns the bytes that it has read, or `None` if the body is missing.
fn damaged_by(
    view: &dyn StateRead,
    read: &dyn Fn(InlineBody) -> Result<Option<usize>, ReadError>,
    progress: &mut Progress<'_>,
) -> Result<Vec<DamagedBody>, ReadError> {
    let mut damaged = Vec::new();
    query::each_inline_body(view, |owner, body| {
        let len = match read(body) {
            Ok(Some(len)) => len,
            read => {
                damaged.push(DamagedBody { owner: owner.clone(), body, is_missing: read.is_ok(), read_failure: None });
                0
            }
        };
        if progress(len as u64) && damaged.len() < BODIES_NAMED_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(damaged)
}

/// An inline body, compared with its digest; `None` if it has no row.
pub fn inline_body(view: &dyn StateRead, body: InlineBody) -> Result<Option<Bytes>, ReadError> {
    match view.get(Table::Bodies, &body.key)? {
        Some(bytes) if *blake3::hash(&bytes).as_bytes() != body.digest => {
            Err(ReadError("the stored bytes of an object differ from those that were written".to_owned()))
        }
        found => Ok(found),
    }
}

/// Compares the entries from the floor to `size`, their side records and all stored hashes with each other. Returns the
/// root, or `None` if `progress` has ended the check.
pub fn check_ledger(log: &LogFiles, size: u64, progress: &mut Progress<'_>) -> Result<Option<[u8; 32]>, LogError> {
    let verified = log.verify_range(log.floor().min(size)..size, &mut |index, entry, side| {
        check_row(index, entry, side)?;
        if progress((entry.len() + side.len()) as u64) { Ok(()) } else { Err(LogError::NotReady) }
    });
    match verified {
        Err(LogError::NotReady) => Ok(None),
        verified => verified.map(|verified| Some(verified.root)),
    }
}

/// Returns whether the scan reached its end.
fn scan(
    view: &dyn StateRead,
    table: Table,
    progress: &mut Progress<'_>,
    mut visit: impl FnMut(&[u8], &[u8]),
) -> Result<bool, ReadError> {
    let mut goes_on = true;
    view.scan(table, b"", b"", &mut |key, value| {
        visit(key, value);
        goes_on = progress((key.len() + value.len()) as u64);
        if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(goes_on)
}
