//! Finds the large bodies that the segments of the catalog refer to.

use std::collections::HashMap;
use std::ops::ControlFlow;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use catalog::rows::{BodyAt, body_key};
use node::export::segments::fingerprint;
use node::export::snapshot::{Kind, Reference};

use types::OrderKey;
use types::object::Placement;
use types::state::{ReadError, StateRead, Table, Visit};

use super::{RepositoryError, unverified};
use crate::backup::items;
use crate::rescue::Missing;

/// Multipart objects whose names are remembered. The parts of further ones are named by their upload.
const OWNERS_MAX: usize = 200_000;

/// The rows of one segment of the catalog.
pub(super) struct Rows(pub(super) Vec<(Bytes, Bytes)>);

impl Rows {
    pub(super) fn parse(segment: Vec<u8>) -> Result<Self, RepositoryError> {
        items::rows(segment).collect::<Option<_>>().map(Self).ok_or_else(|| unverified("a segment is malformed"))
    }
}

impl StateRead for Rows {
    fn get(&self, _: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.iter().find(|row| row.0 == key).map(|row| row.1.clone()))
    }

    fn scan(&self, _: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        let mut rows = self.0.iter().filter(|(key, _)| key[..] >= *start && (end.is_empty() || key[..] < *end));
        let _ = rows.try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

/// A large body, and the object that it belongs to.
pub(super) struct Body {
    pub(super) owner: Missing,
    placement: Placement,
}

impl Body {
    pub(super) fn chunks(&self) -> impl Iterator<Item = (WireChunk, Reference)> {
        let Placement { id, placed_at, chunks } = &self.placement;
        (0..).zip(chunks).map(move |(index, chunk)| {
            let blob = Reference { kind: Kind::Chunk, len: chunk.len, digest: chunk.digest };
            (WireChunk::new(*id, *placed_at, index, *chunk), blob)
        })
    }
}

/// Reads segments in order. The row of a part does not name its object, whose row may be in an earlier segment.
#[derive(Default)]
pub(super) struct BodyFinder {
    owners: HashMap<OrderKey, Missing>,
    /// The sum of the fingerprints of the inline bodies that the rows name.
    pub(super) inline: u64,
}

impl BodyFinder {
    pub(super) fn find(&mut self, rows: &Rows) -> Result<Vec<Body>, ReadError> {
        let mut bodies = Vec::new();
        query::each_object(rows, |place, row| {
            let owner = Missing { bucket: place.bucket, key: place.key, version: row.version_text(), len: row.len };
            match row.body {
                BodyAt::Inline => {
                    self.inline = self.inline.wrapping_add(fingerprint(&body_key(row.order, 0), &row.digest));
                }
                BodyAt::Placed(placement) => bodies.push(Body { owner, placement }),
                BodyAt::Parts(holder) if self.owners.len() < OWNERS_MAX => drop(self.owners.insert(holder, owner)),
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        query::each_part(rows, |holder, number, row| {
            if row.body == BodyAt::Inline {
                self.inline = self.inline.wrapping_add(fingerprint(&body_key(row.order, number), &row.digest));
            }
            if let BodyAt::Placed(placement) = row.body {
                let owner = self.owners.get(&holder).cloned().unwrap_or_else(|| Missing {
                    bucket: String::new(),
                    key: format!("part {number} of {}", holder.to_hex()),
                    version: row.order.to_hex(),
                    len: row.len,
                });
                bodies.push(Body { owner, placement });
            }
            ControlFlow::Continue(())
        })?;
        query::each_segment(rows, 0, |row| {
            bodies.push(Body { owner: Missing::of_segment(&row), placement: row.segment.placement });
            ControlFlow::Continue(())
        })?;
        Ok(bodies)
    }
}
