//! Reads the table of bodies as one, whether a body is a row or lies in a pack.

use std::sync::Arc;

use bytes::Bytes;
use types::state::{BodyDigest, ReadError, StateRead, Table, Visit, VisitDigest};

use super::files::PackFiles;
use super::index::{self, Content, POINTER};
use super::readers::Pin;
use crate::state::StateError;
use crate::state::rows::{Rows, Space};

/// The state after one batch. The packs that it refers to stay until it is dropped.
pub(in crate::state) struct View<R> {
    pub(in crate::state) rows: R,
    files: Arc<PackFiles>,
    _pin: Pin,
}

enum Stored {
    Row(Bytes),
    Packed(BodyDigest),
}

impl<R: Rows> View<R> {
    pub(super) fn new(pin: Pin, rows: R, files: Arc<PackFiles>) -> Self {
        Self { rows, files, _pin: pin }
    }

    /// Why the pack file does not return the body of this key.
    pub(in crate::state) fn pack_error(&self, key: &[u8]) -> Option<StateError> {
        let digest = index::pointer(&self.rows, key).ok()??;
        self.files.read(index::content(&self.rows, &digest.hash).ok()??).err()
    }

    fn read(&self, digest: BodyDigest) -> Result<Bytes, ReadError> {
        self.read_content(index::referenced(index::content(&self.rows, &digest.hash)?)?)
    }

    fn read_content(&self, content: Content) -> Result<Bytes, ReadError> {
        self.files.read(content).map(Bytes::from).map_err(|error| {
            self.rows.suspect();
            // The text of `Damaged` advises a restore, which one body does not need.
            ReadError(match error {
                StateError::Damaged { folder, reason } => format!("{folder}: {reason}"),
                other => other.to_string(),
            })
        })
    }

    /// Merges the rows and the pointers of a range. `visit` returns whether to go on.
    fn each_body(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], Stored) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let last = if end.is_empty() { index::key(POINTER + 1, b"") } else { index::key(POINTER, end) };
        let mut pointers = self.rows.range(Space::PackIndex, &index::key(POINTER, start), &last);
        let mut rows = self.rows.range(Space::BODIES, start, end);
        let (mut pointer, mut row) = (pointers.next().transpose()?, rows.next().transpose()?);
        loop {
            let is_first = |(key, _): &mut (Bytes, Bytes)| row.as_ref().is_none_or(|row| key[1..] < row.0[..]);
            if let Some((key, value)) = pointer.take_if(is_first) {
                if !visit(&key[1..], Stored::Packed(index::decode_digest(&value)?))? {
                    return Ok(());
                }
                pointer = pointers.next().transpose()?;
            } else {
                let Some((key, value)) = row else { return Ok(()) };
                if !visit(&key, Stored::Row(value))? {
                    return Ok(());
                }
                row = rows.next().transpose()?;
            }
        }
    }
}

impl<R: Rows> StateRead for View<R> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match table {
            Table::Links => self.rows.get(Space::PackIndex, &index::key(POINTER, key)),
            Table::Linked => {
                let content = index::content(&self.rows, &index::decode_digest(key)?.hash)?;
                content.map(|content| self.read_content(content)).transpose()
            }
            _ => match self.rows.get(Space::Table(table), key)? {
                None if table == Table::Bodies => index::pointer(&self.rows, key)?.map(|at| self.read(at)).transpose(),
                found => Ok(found),
            },
        }
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        if table != Table::Bodies {
            return self.rows.scan(Space::Table(table), start, end, visit);
        }
        self.each_body(start, end, |key, stored| {
            let bytes = match stored {
                Stored::Row(bytes) => bytes,
                Stored::Packed(digest) => self.read(digest)?,
            };
            Ok(visit(key, &bytes).is_continue())
        })
    }

    fn scan_digests(&self, start: &[u8], end: &[u8], visit: &mut VisitDigest<'_>) -> Result<(), ReadError> {
        self.each_body(start, end, |key, stored| {
            let digest = match stored {
                Stored::Row(bytes) => BodyDigest::of(&bytes),
                Stored::Packed(digest) => digest,
            };
            Ok(visit(key, digest).is_continue())
        })
    }
}
