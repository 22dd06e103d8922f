//! Streams the bytes of an object as verified pieces.

use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bodies::chunk::{WireChunk, content_digest};
use bodies::grant::{ChunkGrant, KeyBytes};
use bodies::keys::BodyKey;
use bodies::keys::pieces::whole_blocks;
use bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::Semaphore;
use types::ReplicaId;
use types::limits::{BODY_CHUNKS_IN_FLIGHT_MAX, CHUNK_LEN};
use types::object::{Placement, SealedKey};

use super::cache::{CachedObject, Detail, Piece};
use crate::blobs::Blobs;
use crate::blobs::fetch::Whereabouts;
use crate::blobs::pins::{Pin as BodyPin, Pins};
use crate::blobs::topology::Stripe;
use crate::error::{BodyError, WriteError};
use crate::host::keys::{BodyKeyError, ClusterKey};
use crate::host::memory::{Reservation, Transfer};
use placement::layout::Layout;

/// Bytes in order. Each piece lies in one chunk, and was verified before it is given.
pub type BodyStream = Pin<Box<dyn Stream<Item = Result<Bytes, BodyError>> + Send>>;

/// Chunks that are read ahead of the one being sent.
const READ_AHEAD: usize = 2;
/// A download from another region keeps as much in flight as a path with this rate holds: 1 Gbit/s.
const PATH_BYTES_PER_MS: u128 = 125_000;
/// The first chunk from another region comes in pieces that end this far from its start, so that the response can begin after
/// one round trip.
const FIRST_PIECE_ENDS: [usize; 3] = [64 << 10, 512 << 10, 2 << 20];
/// A shorter rest is not worth a request of its own.
const REST_LEN_MIN: usize = 192 << 10;

/// One step of a stream: where some bytes are, and which of them are wanted.
enum Fetch {
    Inline(Bytes),
    Chunk { body: Arc<Placed>, index: u32, wanted: Range<usize> },
}

/// A body in the vaults while it is read.
struct Placed {
    placement: Placement,
    sealed_key: Option<SealedKey>,
    /// Opened when the first chunk is there.
    key: OnceLock<Result<BodyKey, BodyKeyError>>,
    whereabouts: OnceLock<Whereabouts>,
    _pin: BodyPin,
}

/// Where the bucket's rule puts bodies. That only says where to look first, so a read does without it if the catalog fails.
#[derive(Clone, Default)]
struct Expected {
    stripe: Option<Arc<Stripe>>,
    layout: Option<Arc<Layout>>,
    writer: Option<ReplicaId>,
}

impl Expected {
    fn of(blobs: &Blobs, object: &CachedObject) -> Self {
        Self {
            stripe: blobs.stripe(&object.bucket).ok().flatten(),
            layout: blobs.layout(&object.bucket).ok().flatten().map(Arc::new),
            writer: Some(object.row.order.id.replica),
        }
    }
}

pub(crate) fn stream(blobs: Arc<Blobs>, object: &CachedObject, range: Range<u64>) -> BodyStream {
    if object.detail < Detail::Bytes {
        let error = BodyError::Unavailable("the object was looked up without its body".to_owned());
        return Box::pin(stream::iter([Err(error)]));
    }
    if object.pieces.iter().any(|piece| matches!(piece, Piece::Locked(..))) {
        return Box::pin(stream::iter([Err(BodyError::Unavailable(BodyKeyError::Locked.to_string()))]));
    }
    let fetches = plan(&blobs.pins, &object.pieces, &range);
    let is_large = fetches.iter().any(|fetch| matches!(fetch, Fetch::Chunk { .. }));
    let expected = if is_large { Expected::of(&blobs, object) } else { Expected::default() };
    // An external vault bills each request, and may be near.
    match blobs.links.distance().filter(|_| is_large && expected.stripe.is_none()) {
        Some(round_trip) => Box::pin(stream::once(stream_from_afar(blobs, expected, fetches, round_trip)).flatten()),
        None => read(blobs, expected, fetches),
    }
}

fn read(blobs: Arc<Blobs>, expected: Expected, fetches: Vec<Fetch>) -> BodyStream {
    let reads = stream::iter(fetches).map(move |fetch| run(blobs.clone(), expected.clone(), fetch));
    Box::pin(reads.buffered(READ_AHEAD).map_ok(|parts| stream::iter(parts).map(Ok::<Bytes, BodyError>)).try_flatten())
}

/// The stream at a node whose peers are far away. Unless the first chunk is here, it comes in pieces, and the stream reads as far
/// ahead as the path and the memory allow.
#[boxed]
async fn stream_from_afar(
    blobs: Arc<Blobs>,
    expected: Expected,
    mut fetches: Vec<Fetch>,
    round_trip: Duration,
) -> BodyStream {
    let Some(Fetch::Chunk { body, index, wanted }) = fetches.first() else { return read(blobs, expected, fetches) };
    // A disk that is slow to say so delays the response no longer than a fetch would.
    if tokio::time::timeout(round_trip / 4, blobs.vault.has_chunk(body.chunk(*index).name())).await == Ok(true) {
        return read(blobs, expected, fetches);
    }
    let in_flight =
        usize::try_from(round_trip.as_millis() * PATH_BYTES_PER_MS).unwrap_or(usize::MAX).div_ceil(CHUNK_LEN);
    let further = in_flight.min(BODY_CHUNKS_IN_FLIGHT_MAX - READ_AHEAD).min(fetches.len().saturating_sub(READ_AHEAD));
    // A range of a coded chunk comes from its data shards, which may be farther away than the nearest shards.
    let (ends, buffers) =
        if expected.layout.is_some() { (&FIRST_PIECE_ENDS[..1], 2) } else { (&FIRST_PIECE_ENDS[..], 1) };
    let memory: Vec<_> = (0..further).map_while(|_| blobs.host.memory.try_reserve_ahead(buffers * CHUNK_LEN)).collect();
    let piece = |wanted| Fetch::Chunk { body: body.clone(), index: *index, wanted };
    let pieces: Vec<Fetch> = split(wanted, ends).into_iter().map(piece).collect();
    // All pieces together take one place in the window: that of the last.
    let (shared, chunks) = (pieces.len() - 1, READ_AHEAD + memory.len());
    fetches.splice(..1, pieces);
    let window = Arc::new(Semaphore::new(chunks));
    let reads = stream::iter(fetches).enumerate().map(move |(number, fetch)| {
        let _reserved = &memory;
        let place = OptionFuture::from((number >= shared).then(|| window.clone().acquire_owned()));
        let read = run(blobs.clone(), expected.clone(), fetch);
        async move {
            let place = place.await;
            read.await.map(|parts| (parts, place))
        }
    });
    let in_order =
        reads.buffered(shared + chunks).map_ok(|(parts, _place)| stream::iter(parts).map(Ok::<Bytes, BodyError>));
    Box::pin(in_order.try_flatten())
}

/// Cuts a range of a chunk at these distances from the start of its first block.
fn split(wanted: &Range<usize>, ends: &[usize]) -> Vec<Range<usize>> {
    let block_start = whole_blocks(wanted, CHUNK_LEN).start;
    let cuts = ends.iter().map(|end| block_start + end).filter(|cut| cut + REST_LEN_MIN <= wanted.end);
    let mut start = wanted.start;
    cuts.chain([wanted.end]).map(|end| core::mem::replace(&mut start, end)..end).collect()
}

async fn run(blobs: Arc<Blobs>, expected: Expected, fetch: Fetch) -> Result<Vec<Bytes>, BodyError> {
    match fetch {
        Fetch::Inline(bytes) => Ok(vec![bytes]),
        Fetch::Chunk { body, index, wanted } => {
            let offset = offset_in_body(index, &wanted);
            let parts = blobs.read_parts(body.chunk(index), wanted, body.whereabouts(&expected)).await?;
            if body.sealed_key.is_some() { decrypt(blobs, body, offset, parts).await } else { Ok(parts) }
        }
    }
}

fn offset_in_body(index: u32, wanted: &Range<usize>) -> u64 {
    u64::from(index) * CHUNK_LEN as u64 + wanted.start as u64
}

/// A range of an object, cut into segments that lie in one chunk each, for a gateway to read and decrypt.
pub struct Segments {
    blobs: Arc<Blobs>,
    expected: Expected,
    /// Each with its range in the object.
    fetches: Vec<(Range<u64>, Fetch)>,
}

/// Where a segment is.
pub struct SegmentSource {
    /// Its bytes in the object.
    pub range: Range<u64>,
    /// Where its chunk is expected in the vaults, and its bytes in that chunk.
    pub grant: Option<(ChunkGrant, Range<usize>)>,
    /// The key that it is encrypted with, and its offset in that keystream.
    pub key: Option<(KeyBytes, u64)>,
}

impl Segments {
    pub(crate) fn new(blobs: Arc<Blobs>, object: &CachedObject, range: &Range<u64>) -> Self {
        let mut end = range.start;
        let locate = |fetch: Fetch| {
            let start = end;
            end += match &fetch {
                Fetch::Inline(bytes) => bytes.len() as u64,
                Fetch::Chunk { wanted, .. } => wanted.len() as u64,
            };
            (start..end, fetch)
        };
        let fetches = plan(&blobs.pins, &object.pieces, range).into_iter().map(locate).collect();
        Self { expected: Expected::of(&blobs, object), blobs, fetches }
    }

    /// The number of segments.
    #[must_use]
    pub fn count(&self) -> usize {
        self.fetches.len()
    }

    /// Whether the bucket keeps its bodies in external vaults.
    #[must_use]
    pub fn are_in_vaults(&self) -> bool {
        self.expected.stripe.is_some()
    }

    /// Reserves the memory for reading from an object of this length.
    pub async fn reserve(&self, len: u64) -> Result<Reservation, WriteError> {
        let code = self.expected.layout.as_ref().map(|layout| layout.code);
        self.blobs.host.memory.reserve_coded(Transfer::Download(len), code).await
    }

    /// The place and the key of a segment.
    pub fn describe(&self, number: usize) -> Result<SegmentSource, BodyError> {
        let (range, fetch) = self.get(number)?;
        let mut source = SegmentSource { range: range.clone(), grant: None, key: None };
        if let Fetch::Chunk { body, index, wanted } = fetch {
            let grant = self.expected.stripe.as_ref().and_then(|stripe| stripe.grant_read(body.chunk(*index)));
            source.grant = grant.map(|grant| (grant, wanted.clone()));
            let key = body.key(&self.blobs.host.keys.cluster).map_err(|error| BodyError::Damaged(error.to_string()))?;
            source.key = key.map(|key| (KeyBytes(*key.bytes()), offset_in_body(*index, wanted)));
        }
        Ok(source)
    }

    /// The verified bytes of a segment from wherever they are, still encrypted with the key of [`Segments::describe`].
    #[boxed]
    pub async fn read(&self, number: usize) -> Result<Bytes, BodyError> {
        match &self.get(number)?.1 {
            Fetch::Inline(bytes) => Ok(bytes.clone()),
            Fetch::Chunk { body, index, wanted } => {
                self.blobs.read(body.chunk(*index), wanted.clone(), body.whereabouts(&self.expected)).await
            }
        }
    }

    fn get(&self, number: usize) -> Result<&(Range<u64>, Fetch), BodyError> {
        self.fetches.get(number).ok_or_else(|| BodyError::Damaged(format!("the range has no segment {number}")))
    }
}

/// Decrypts consecutive parts of a body that begin at `offset`, on a blocking thread.
async fn decrypt(
    blobs: Arc<Blobs>,
    body: Arc<Placed>,
    offset: u64,
    parts: Vec<Bytes>,
) -> Result<Vec<Bytes>, BodyError> {
    let decrypted = tokio::task::spawn_blocking(move || -> Result<Vec<Bytes>, BodyKeyError> {
        let Some(key) = body.key(&blobs.host.keys.cluster)? else { return Ok(parts) };
        let (mut position, mut plain) = (offset, Vec::with_capacity(parts.len()));
        for part in parts {
            let mut bytes = BytesMut::from(part);
            key.apply(position, &mut bytes);
            position += bytes.len() as u64;
            plain.push(bytes.freeze());
        }
        Ok(plain)
    });
    match decrypted.await {
        Ok(decrypted) => decrypted.map_err(|error| BodyError::Damaged(error.to_string())),
        Err(_) => Err(BodyError::Unavailable("the node is stopping".to_owned())),
    }
}

impl Placed {
    fn chunk(&self, index: u32) -> WireChunk {
        let Placement { id, placed_at, chunks } = &self.placement;
        WireChunk::new(*id, *placed_at, index, chunks[index as usize])
    }

    fn whereabouts(&self, expected: &Expected) -> &Whereabouts {
        let (id, Expected { stripe, layout, writer }) = (self.placement.id, expected);
        self.whereabouts.get_or_init(|| {
            Whereabouts::of(stripe.as_deref(), id).with_layout(layout.as_deref(), id).with_writer(*writer)
        })
    }

    /// What its bytes are encrypted with. The key is sealed for the digests that its chunks are compared with.
    fn key(&self, cluster: &ClusterKey) -> Result<Option<&BodyKey>, BodyKeyError> {
        let Some(sealed) = &self.sealed_key else { return Ok(None) };
        let open = || cluster.open_body_key(sealed, &content_digest(&self.placement.chunks));
        self.key.get_or_init(open).as_ref().map(Some).map_err(|error| *error)
    }
}

fn plan(pins: &Arc<Pins>, pieces: &[Piece], range: &Range<u64>) -> Vec<Fetch> {
    let mut fetches = Vec::new();
    let mut offset = 0;
    for piece in pieces {
        let end = offset + piece.len();
        match piece {
            Piece::Inline(bytes) => {
                if let Some(wanted) = within(offset, bytes.len(), range) {
                    fetches.push(Fetch::Inline(bytes.slice(wanted)));
                }
            }
            // Leaving out only this piece would shift the bytes after it.
            Piece::Locked(..) => return Vec::new(),
            Piece::Placed(..) if end <= range.start || range.end <= offset => {}
            Piece::Placed(placement, sealed_key) => {
                let mut at = offset;
                let (placement, sealed_key) = (placement.clone(), sealed_key.clone());
                let (key, whereabouts, _pin) = (OnceLock::new(), OnceLock::new(), pins.pin(placement.id));
                let body = Arc::new(Placed { placement, sealed_key, key, whereabouts, _pin });
                for (index, chunk) in (0..).zip(&body.placement.chunks) {
                    if let Some(wanted) = within(at, chunk.len as usize, range) {
                        fetches.push(Fetch::Chunk { body: body.clone(), index, wanted });
                    }
                    at += u64::from(chunk.len);
                }
            }
        }
        offset = end;
    }
    fetches
}

/// The part of `[offset, offset + len)` that lies in `range`, counted from `offset`.
fn within(offset: u64, len: usize, range: &Range<u64>) -> Option<Range<usize>> {
    let clip = |at: u64| usize::try_from(at.saturating_sub(offset)).unwrap_or(usize::MAX).min(len);
    let wanted = clip(range.start)..clip(range.end);
    (wanted.start < wanted.end).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_clipped_to_each_piece() {
        assert_eq!(within(0, 10, &(0..10)), Some(0..10));
        assert_eq!(within(10, 10, &(5..15)), Some(0..5));
        assert_eq!(within(10, 10, &(12..15)), Some(2..5));
        assert_eq!(within(10, 10, &(20..30)), None);
        assert_eq!(within(10, 10, &(0..10)), None);
    }

    #[test]
    fn a_range_reads_only_the_chunks_of_the_parts_that_it_touches() {
        let part = |id| {
            let chunks = vec![types::object::Chunk { len: 10, digest: [0; 32] }; 2];
            let (id, placed_at) = (types::object::PlacementId([id; 16]), types::Timestamp(1));
            Piece::Placed(Placement { id, placed_at, chunks }, None)
        };
        let read = |fetch| match fetch {
            Fetch::Chunk { body, index, wanted } => Some((body.placement.id.0[0], index, wanted)),
            Fetch::Inline(_) => None,
        };
        let fetches = plan(&Arc::default(), &[0, 1, 2, 3].map(part), &(39..60));
        let reads: Vec<_> = fetches.into_iter().filter_map(read).collect();
        assert_eq!(reads, [(1, 1, 9..10), (2, 0, 0..10), (2, 1, 0..10)]);
    }

    #[test]
    fn the_first_chunk_is_cut_at_blocks_unless_little_is_left() {
        const KIB: usize = 1024;
        let ends = |wanted: Range<usize>| {
            let pieces = split(&wanted, &FIRST_PIECE_ENDS);
            assert!(pieces[0].start == wanted.start && pieces.windows(2).all(|pair| pair[0].end == pair[1].start));
            pieces.iter().map(|piece| piece.end / KIB).collect::<Vec<_>>()
        };
        assert_eq!(ends(0..CHUNK_LEN), [64, 512, 2048, 4096]);
        assert_eq!(ends(100 * KIB..600 * KIB), [128, 600]);
        assert_eq!(ends(0..140 * KIB), [140]);
    }

    #[test]
    fn pieces_of_a_range_join_to_the_range() {
        let bytes: Vec<u8> = (0..100).collect();
        let pieces: Vec<Piece> = bytes.chunks(7).map(|piece| Piece::Inline(Bytes::copy_from_slice(piece))).collect();
        for start in 0..100u64 {
            for end in start + 1..=100 {
                let got: Vec<u8> = plan(&Arc::default(), &pieces, &(start..end))
                    .into_iter()
                    .flat_map(|fetch| match fetch {
                        Fetch::Inline(bytes) => bytes.to_vec(),
                        Fetch::Chunk { .. } => Vec::new(),
                    })
                    .collect();
                assert_eq!(got, bytes[start as usize..end as usize]);
            }
        }
    }
}
