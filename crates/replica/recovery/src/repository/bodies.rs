//! Finds the large bodies that the segments of the catalog refer to.

use std::collections::HashMap;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::rows::{BodyAt, body_key};
use node::export::segments::fingerprint;
use node::export::snapshot::{Kind, Reference};

use types::OrderKey;
use types::object::Placement;
use types::state::{ReadError, StateRead, Table, Visit};

use super::{RepositoryError, unverified};
use crate::backup::items;
use crate::rescue::Missing;
use crate::walk::{Owner, each_row};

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
        WireChunk::all_of(&self.placement)
            .map(|at| (at, Reference { kind: Kind::Chunk, len: at.chunk.len, digest: at.chunk.digest }))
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
        each_row(rows, &mut |body| match body.at {
            BodyAt::Inline => {
                self.inline = self.inline.wrapping_add(fingerprint(&body_key(body.order, body.number), &body.digest));
            }
            BodyAt::Placed(placement) => {
                let object = if let Owner::Part(holder, _) = &body.owner { self.owners.get(holder) } else { None };
                let owner = object.cloned().unwrap_or_else(|| Missing::of(body));
                bodies.push(Body { owner, placement: placement.clone() });
            }
            BodyAt::Parts(holder) if self.owners.len() < OWNERS_MAX => {
                self.owners.insert(*holder, Missing::of(body));
            }
            _ => {}
        })?;
        Ok(bodies)
    }
}
