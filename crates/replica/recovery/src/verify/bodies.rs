//! Checks the bytes of objects and parts against their digests, and finds stored bodies that nothing refers to.

use core::ops::ControlFlow;
use std::collections::HashSet;

use bodies::chunk::content_digest;
use bodies::keys::{BodyKey, BodyKeyError, ClusterKey};
use bytes::Bytes;
use catalog::query::{self, ObjectPlace};
use catalog::rows::{BodyAt, BucketRow, ObjectRow, body_key};
use md5::{Digest as _, Md5};
use store::state::FjallState;
use store::vault::VaultError;
use types::limits::CHUNK_LEN;
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead, Table};

use super::{Chunks, Found, KnownLoss, hex};
use crate::progress::{Phase, Report, Unit};
use crate::walk::{Described, Owner, each_row};

/// `is_shared`: other members have bodies, too, so that one that is not here is no defect.
pub(super) fn check(
    state: &FjallState,
    cluster: &ClusterKey,
    (chunks, is_shared, loss): (&Chunks, bool, KnownLoss),
    found: &mut Found,
    progress: Report<'_>,
) {
    let phase = Phase::new(progress, "bodies", 0, Unit::Bytes);
    let is_elsewhere =
        query::storage(state).is_ok_and(|storage| !storage.vaults.is_empty() || storage.backup.is_some());
    let is_shared = is_shared || loss != KnownLoss::None || is_elsewhere;
    let mut bodies = Bodies {
        state,
        cluster,
        chunks,
        is_shared,
        loss,
        found,
        phase,
        seen: HashSet::new(),
        inline: Tally::default(),
        references: Tally::default(),
    };
    if let Err(error) = each_row(state, &mut |body| bodies.row(body)) {
        bodies.found.finding("state, table catalog", error);
        return;
    }
    if let Err(error) = bodies.check_reverse() {
        bodies.found.finding("state", error);
    }
    if let Err(error) = bodies.check_shards() {
        bodies.found.finding("vault", error);
    }
    let elsewhere = bodies.found.report.bodies_elsewhere;
    if elsewhere > 0 {
        let what = format!(
            "bodies of large objects that are missing or incomplete here ({elsewhere}) were not checked: they may be \
             on other members or in external vaults; `entangle scrub` checks them on the running cluster"
        );
        bodies.found.note("vault", what);
    }
}

/// Compares two sets without holding them: how many, and the sum of their hashes.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Tally {
    count: u64,
    sum: u128,
}

impl Tally {
    fn add(&mut self, item: &[u8]) {
        let mut word = [0; 16];
        word.copy_from_slice(&blake3::hash(item).as_bytes()[..16]);
        self.count += 1;
        self.sum = self.sum.wrapping_add(u128::from_be_bytes(word));
    }
}

/// Adds the plain bytes of a chunk to a hash.
fn update(md5: &mut Md5, key: Option<&BodyKey>, index: u32, bytes: &[u8]) {
    let Some(key) = key else { return md5.update(bytes) };
    let mut plain = bytes.to_vec();
    key.apply(u64::from(index) * CHUNK_LEN as u64, &mut plain);
    md5.update(&plain);
}

struct Bodies<'a> {
    state: &'a FjallState,
    cluster: &'a ClusterKey,
    chunks: &'a Chunks,
    is_shared: bool,
    loss: KnownLoss,
    found: &'a mut Found,
    phase: Phase<'a>,
    /// Placements that were read.
    seen: HashSet<PlacementId>,
    /// Keys in the table of bodies that rows refer to.
    inline: Tally,
    /// Reference rows that there must be.
    references: Tally,
}

impl Bodies<'_> {
    fn row(&mut self, body: &Described<'_>) {
        match body.owner {
            Owner::Object(place, row) => self.object(place, row, body),
            Owner::Part(holder, row) => {
                self.body(&format!("part {} of {}", body.number, holder.to_hex()), body, Some(row.md5));
            }
            Owner::Segment(name) => self.body(name, body, None),
        }
    }

    fn object(&mut self, place: &ObjectPlace, row: &ObjectRow, body: &Described<'_>) {
        self.found.report.objects += 1;
        let kept = if place.is_history { " in the bucket's history" } else { "" };
        let name = format!("object {}/{}, version {}{kept}", place.bucket, place.key, row.version_text());
        if !matches!(row.body, BodyAt::Parts(_)) {
            // The ETag of a multipart upload is no MD5 of the bytes.
            return self.body(&name, body, (row.parts == 0 && !row.marker).then_some(row.md5));
        }
        // The parts of an object arrive over several commands of a move.
        let is_arriving = |bucket: BucketRow| bucket.hides_rows() && bucket.admits(Some(&place.key)).is_err();
        if query::bucket(self.state, &place.bucket).is_ok_and(|bucket| bucket.is_some_and(is_arriving)) {
            return;
        }
        // The bytes are checked with the parts; here, that all of them are there.
        match query::layout(self.state, row, 0..row.len) {
            Ok(segments) if segments.iter().map(|segment| segment.len).sum::<u64>() == row.len => {}
            Ok(_) => self.found.finding(name, "its parts do not add up to its length"),
            Err(error) => self.found.finding(name, error),
        }
    }

    /// `etag` is the MD5 of the plain bytes, if the row has it.
    fn body(&mut self, name: &str, body: &Described<'_>, etag: Option<[u8; 16]>) {
        match body.at {
            BodyAt::Nothing if body.len == 0 => {}
            BodyAt::Nothing => self.found.finding(name, "it has a length but no bytes"),
            BodyAt::Parts(_) => self.found.finding(name, "a part has parts"),
            BodyAt::Inline => self.inline(name, body, etag),
            BodyAt::Placed(placement) => {
                let key = [&placement.id.0[..], &body_key(body.order, body.number)].concat();
                self.references.add(&key);
                self.placed(name, body, placement, etag);
            }
        }
    }

    fn inline(&mut self, name: &str, body: &Described<'_>, etag: Option<[u8; 16]>) {
        let key = body_key(body.order, body.number);
        let is_known = match self.loss {
            KnownLoss::None => false,
            KnownLoss::Missing => matches!(self.state.get(Table::Bodies, &key), Ok(None)),
            KnownLoss::Damaged => body.is_damaged_inline(self.state),
        };
        if is_known {
            return;
        }
        self.inline.add(&key);
        match query::inline_body(self.state, &key) {
            Err(error) => self.found.finding(name, error),
            Ok(bytes) => {
                let mut md5 = Md5::new();
                let is_whole = *blake3::hash(&bytes).as_bytes() == body.digest && bytes.len() as u64 == body.len;
                if !is_whole {
                    self.found.finding(name, "its bytes do not match its digest");
                } else if let Ok(key) = self.key(name, body) {
                    update(&mut md5, key.as_ref(), 0, &bytes);
                    self.compare(name, etag, md5);
                }
                self.count(&bytes);
                self.found.report.bodies += 1;
            }
        }
    }

    fn placed(&mut self, name: &str, body: &Described<'_>, placement: &Placement, etag: Option<[u8; 16]>) {
        if content_digest(&placement.chunks) != body.digest || placement.len() != body.len {
            self.found.finding(name, "its chunks do not match its digest");
        }
        let key = self.key(name, body);
        if !self.seen.insert(placement.id) {
            return;
        }
        let mut md5 = Md5::new();
        let (mut whole, mut missing) = (key.is_ok(), false);
        let key = key.ok().flatten();
        let chunks = self.chunks;
        chunks.each(placement, |index, read| match read {
            Ok(bytes) => {
                update(&mut md5, key.as_ref(), index, &bytes);
                self.count(&bytes);
            }
            Err(VaultError::Missing(_)) if self.is_shared => (whole, missing) = (false, true),
            Err(error) => {
                whole = false;
                self.found.finding(format!("{name}, chunk {index}"), error);
            }
        });
        if missing {
            self.found.report.bodies_elsewhere += 1;
            return;
        }
        if whole {
            self.compare(name, etag, md5);
        }
        self.found.report.bodies += 1;
    }

    /// What the bytes of a body are encrypted with, if they are. A key that does not open is a finding, unless it needs a KMS key.
    /// The digests of such a body are still checked, but not its ETag.
    fn key(&mut self, name: &str, body: &Described<'_>) -> Result<Option<BodyKey>, BodyKeyError> {
        let open = |sealed| self.cluster.open_body_key(sealed, &body.digest);
        let sealed = match body.owner {
            Owner::Object(_, row) => row.sealed_key.as_ref(),
            Owner::Part(_, row) => row.sealed_key.as_ref(),
            Owner::Segment(_) => None,
        };
        sealed.map(open).transpose().inspect_err(|error| {
            if *error != BodyKeyError::Locked {
                self.found.finding(name, error);
            }
        })
    }

    fn compare(&mut self, name: &str, etag: Option<[u8; 16]>, md5: Md5) {
        if etag.is_some_and(|etag| etag != <[u8; 16]>::from(md5.finalize())) {
            self.found.finding(name, "its ETag is not the MD5 of its bytes");
        }
    }

    fn count(&mut self, bytes: &Bytes) {
        self.found.report.body_bytes += bytes.len() as u64;
        self.phase.add(bytes.len() as u64);
    }

    /// What is stored and referred to by nothing.
    fn check_reverse(&mut self) -> Result<(), ReadError> {
        if self.loss != KnownLoss::Damaged {
            let mut stored = Tally::default();
            self.state.scan(Table::Bodies, b"", b"", &mut |key, _| {
                stored.add(key);
                ControlFlow::Continue(())
            })?;
            if stored != self.inline {
                self.name_strays()?;
            }
        }
        let mut references = Tally::default();
        query::each_placement(self.state, |placement, order, number| {
            references.add(&[&placement.0[..], &body_key(order, number)].concat());
            ControlFlow::Continue(())
        })?;
        if references != self.references {
            let what = "the references to bodies in the vault do not match those of the objects and parts";
            self.found.finding("state, table catalog", what);
        }
        match self.chunks.list() {
            Err(error) => self.found.finding("vault", error),
            Ok(names) => {
                let orphans = names.iter().filter(|name| !self.seen.contains(&name.placement)).count();
                if orphans > 0 {
                    let what = format!("garbage collection will remove the chunks of unreferenced bodies ({orphans})");
                    self.found.note("vault", what);
                }
            }
        }
        Ok(())
    }

    /// Reads each shard of a referenced body, including those that no chunk needed or that are too few to give one.
    fn check_shards(&mut self) -> Result<(), VaultError> {
        for prefix in 0..=u8::MAX {
            for (name, _) in self.chunks.list_shards(prefix)? {
                if self.seen.contains(&name.placement)
                    && let Err(error) = self.chunks.check_shard(name)
                {
                    self.found.finding("vault", error);
                }
            }
        }
        Ok(())
    }

    /// Names rows in the table of bodies that no object or part refers to.
    fn name_strays(&mut self) -> Result<(), ReadError> {
        let mut referred: HashSet<Vec<u8>> = HashSet::new();
        each_row(self.state, &mut |body| {
            referred.extend((*body.at == BodyAt::Inline).then(|| body_key(body.order, body.number).to_vec()));
        })?;
        self.state.scan(Table::Bodies, b"", b"", &mut |key, _| {
            if !referred.contains(key) {
                self.found.finding(format!("state, table bodies, row {}", hex(key)), "no object refers to it");
            }
            ControlFlow::Continue(())
        })
    }
}
