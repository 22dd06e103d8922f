//! Finds the object writes that a stopped member has and its cluster lacks, and saves their bodies to files.
//!
//! Such writes exist after more failures than the cluster tolerates: for example, a member is rolled back to a disk
//! snapshot and forms a quorum while the only other member with the writes is down. The member's journals are executed on
//! a scratch copy of its state, and the resulting ledger is compared with the cluster's. Neither the member's data nor the
//! cluster is changed.

mod compare;
mod save;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bodies::keys::random;
use bytes::Bytes;
use catalog::query;
use catalog::rows::ObjectRow;
use ledger::Entry;
use ledger::side::{SideRecord, opens};
use ledger::tile::TilePath;
use node::config::GroupConfig;
use node::error::StartError;
use node::keys::Keys;
use node::stopped::Whereabouts;
use node::stopped::{ChunkReader, DataFolder, Recovered};
use serde::Serialize;
use tokio::runtime::Handle;
use types::ReplicaId;
use types::command::{Member, PutNode, VersionSelector};
use types::fact::FactKind;
use types::object::Metadata;
use types::state::StateRead;

use super::rescue::{RescueError, replay};
use save::{Saver, Unsaved};

/// The most writes by which the member's ledger may differ from the cluster's. They are held in memory.
pub const WRITES_MAX: usize = 1_000_000;

/// What to search, and where to save.
#[derive(Clone, Debug)]
pub struct Salvage {
    /// The data directory of the stopped member.
    pub from: PathBuf,
    /// Its keys directory.
    pub from_keys: PathBuf,
    /// Data directories of other members, searched for chunks that `from` lacks.
    pub also: Vec<PathBuf>,
    /// Where a temporary copy of the state and the ledger is made.
    pub scratch: PathBuf,
    /// A new or empty directory for the bodies. Without it, the writes are only listed.
    pub to: Option<PathBuf>,
}

/// Why a tile could not be fetched.
pub type FetchError = Box<dyn std::error::Error + Send + Sync>;

/// The ledger of the running cluster.
pub struct ClusterLedger<'a> {
    /// Its number of entries.
    pub size: u64,
    /// Fetches one of its tiles.
    pub tile: &'a dyn Fn(&TilePath) -> Result<Bytes, FetchError>,
}

/// What a member has that the cluster lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvaged {
    /// Oldest first.
    pub writes: Vec<LostWrite>,
    /// Objects with writes in the member's journals whose outcome is unknown, as `s3://BUCKET/KEY`. The cluster may lack those too.
    pub doubtful_objects: BTreeSet<String>,
}

/// An object write that the cluster lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct LostWrite {
    /// When it was ordered, in Unix milliseconds.
    pub time_ms: u64,
    /// What it did.
    pub operation: Operation,
    /// The bucket.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// Who wrote it.
    pub principal: String,
    /// The length of the object in bytes.
    pub size: Option<u64>,
    /// Its ETag.
    pub etag: Option<String>,
    /// Its stored headers and user metadata.
    pub headers: BTreeMap<String, String>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// What became of its body.
    pub body: Body,
    /// The name of the file with its body.
    pub file: Option<String>,
    /// Why its body is missing.
    pub error: Option<String>,
}

/// The kind of a [`LostWrite`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// An upload, a completed multipart upload, or a copy.
    Put,
    /// The deletion of an object or a version.
    Delete,
    /// A change of tags, ACL or object lock.
    Change,
}

/// What became of the body of a [`LostWrite`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Body {
    /// The operation has no body.
    None,
    /// It was only listed.
    Listed,
    /// It is in [`LostWrite::file`].
    Saved,
    /// A later write has replaced or deleted it.
    Superseded,
    /// A chunk cannot be read from any directory or vault.
    Missing,
    /// It is encrypted with a key that only the client has.
    CustomerKey,
}

/// Why the writes could not be listed or saved. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// The member's directories could not be opened.
    #[error(transparent)]
    Open(#[from] StartError),
    /// Its journals could not be executed.
    #[error(transparent)]
    Replay(#[from] RescueError),
    /// Its state or ledger is damaged.
    #[error("the member's data cannot be read: {0}; `entangle ledger verify --data` shows what is damaged")]
    Damaged(String),
    /// The cluster did not return a tile.
    #[error("{0}")]
    Fetch(FetchError),
    /// The cluster returned a malformed tile.
    #[error("the cluster returned an invalid ledger tile {0}; try another member with --endpoint")]
    Tile(TilePath),
    /// The ledgers have nothing in common.
    #[error(
        "the node at the endpoint does not share a ledger with this directory; name a member of its cluster with --endpoint"
    )]
    OtherCluster,
    /// The ledgers differ by more than [`WRITES_MAX`] writes.
    #[error(
        "the ledgers differ by more than {WRITES_MAX} writes; serve a copy of this member with `entangle cluster rescue` instead"
    )]
    TooMany,
    /// The target has files already.
    #[error("{0} is not empty; name a new directory with --to")]
    NotEmpty(PathBuf),
    /// A file could not be written.
    #[error("{0}: {1}; check that the disk has free space and that this user may write there")]
    Io(PathBuf, io::Error),
}

/// Lists the writes, oldest first, and saves their bodies if that is asked for. Blocks, and reads chunks on `runtime`.
pub fn salvage(
    wanted: &Salvage,
    group: &GroupConfig,
    cluster: &ClusterLedger<'_>,
    runtime: &Handle,
) -> Result<Salvaged, SalvageError> {
    let (source, _) = DataFolder::open(&wanted.from, false)?;
    let keys = Keys::open(&wanted.from_keys, false)?;
    wanted.to.as_deref().map_or(Ok(()), save::check_empty)?;
    let name = format!("entangle-salvage-{}", hex::encode(random::<8>()));
    let scratch = Scratch(wanted.scratch.join(&name));
    let target = DataFolder::begin(&scratch.0)?.ok_or_else(|| SalvageError::NotEmpty(scratch.0.clone()))?;
    // Only the end of its epoch makes the member seal its last commands. The successor exists in the scratch copy alone.
    let successor = |replica: ReplicaId| PutNode {
        member: Member { replica, name: Member::name_of(group.cluster, replica), key: random() },
        region: String::new(),
        mesh: String::new(),
        label: name.clone(),
    };
    let replayed = replay((&source, &keys, &wanted.also), group, &target, ReplicaId(0), successor)?;
    let (member, doubtful_objects) = (replayed.recovered, replayed.begun.doubtful_objects);
    let sources =
        ChunkReader::new((&wanted.from, &wanted.from_keys, &wanted.also), &member, keys, target, runtime.clone())?;
    sources.skip_marker_checks().map_err(damaged)?;
    let sources = Arc::new(sources);
    let reader = sources.clone();
    crate::verify::archive::connect(&member.log, &member.state, move |chunk| {
        reader.read(chunk, &Whereabouts::default())
    });
    let missing = compare::missing_writes(&member.log, cluster)?;
    let saver = wanted.to.as_deref().map(|to| Saver::new(to, sources)).transpose()?;
    let mut writes = Vec::new();
    for (index, entry) in missing {
        let Some((mut write, row)) = describe(&member, index, &entry)? else { continue };
        if let (Some(saver), Some(row), Body::Listed) = (&saver, row, write.body) {
            let name = save::file_name(writes.len() + 1, &write.key);
            match saver.save(member.state.as_ref(), &row, &name) {
                Ok(()) => (write.body, write.file) = (Body::Saved, Some(name)),
                Err(Unsaved::Missing(reason)) => (write.body, write.error) = (Body::Missing, Some(reason)),
                Err(Unsaved::Failed(error)) => return Err(error),
            }
        }
        writes.push(write);
    }
    saver.map_or(Ok(()), |saver| saver.finish(&writes))?;
    Ok(Salvaged { writes, doubtful_objects })
}

impl Operation {
    fn of(kind: FactKind) -> Option<Self> {
        match kind {
            FactKind::Put | FactKind::Copy | FactKind::Complete => Some(Self::Put),
            FactKind::Delete => Some(Self::Delete),
            FactKind::ObjectChange => Some(Self::Change),
            _ => None,
        }
    }
}

/// The write of a ledger entry, and the version that it made if that still exists. `None` if the object was erased.
fn describe(
    member: &Recovered,
    index: u64,
    entry: &Entry,
) -> Result<Option<(LostWrite, Option<ObjectRow>)>, SalvageError> {
    let side = SideRecord::from_bytes(&member.log.side(index).map_err(damaged)?).map_err(damaged)?;
    let readable = opens(entry, &side).map_err(damaged)?.readable;
    let (Some(readable), Some(operation)) = (readable, Operation::of(entry.kind)) else { return Ok(None) };
    let row = version(member.state.as_ref(), &readable.bucket, &readable.key, entry)?;
    let body = match &row {
        _ if operation != Operation::Put => Body::None,
        None => Body::Superseded,
        Some(row) if row.attributes.customer_key.is_some() => Body::CustomerKey,
        Some(_) => Body::Listed,
    };
    let write = LostWrite {
        time_ms: entry.order.timestamp.unix_ms(),
        operation,
        bucket: readable.bucket,
        key: readable.key,
        principal: readable.detail.principal,
        size: readable.detail.len,
        etag: readable.detail.etag,
        headers: row.as_ref().map(|row| headers(&row.metadata)).unwrap_or_default(),
        tags: row.iter().flat_map(|row| row.attributes.tags.clone()).collect(),
        body,
        file: None,
        error: None,
    };
    Ok(Some((write, row)))
}

fn headers(metadata: &Metadata) -> BTreeMap<String, String> {
    let system = [
        ("content-type", &metadata.content_type),
        ("content-encoding", &metadata.content_encoding),
        ("content-disposition", &metadata.content_disposition),
        ("content-language", &metadata.content_language),
        ("cache-control", &metadata.cache_control),
        ("expires", &metadata.expires),
        ("x-amz-website-redirect-location", &metadata.website_redirect),
    ];
    let system = system.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
    system.chain(metadata.user.iter().map(|(name, value)| (format!("x-amz-meta-{name}"), value.clone()))).collect()
}

fn version(state: &dyn StateRead, bucket: &str, key: &str, entry: &Entry) -> Result<Option<ObjectRow>, SalvageError> {
    for selector in [VersionSelector::Id(entry.order), VersionSelector::Null] {
        let row = query::object(state, bucket, key, Some(selector)).map_err(damaged)?;
        if let Some(row) = row.filter(|row| row.order == entry.order) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

fn damaged(error: impl std::fmt::Display) -> SalvageError {
    SalvageError::Damaged(error.to_string())
}

fn io_at(path: &Path) -> impl Fn(io::Error) -> SalvageError + '_ {
    move |error| SalvageError::Io(path.to_owned(), error)
}

/// A directory that is removed when this is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "the scratch directory was not removed");
        }
    }
}
