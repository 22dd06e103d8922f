//! Reads the chunks of a stopped member: from its disk, from the external vaults, or from the disks of other members.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bodies::shards::read_stopped;
use bytes::Bytes;
use dace::Membership;
use store::vault::Vault;
use tokio::runtime::Handle;
use tokio::sync::watch;
use types::state::ReadError;

use crate::blobs::fetch::Whereabouts;
use crate::blobs::{Blobs, Catalog};
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::group::runtime::recover::Recovered;
use crate::host::Host;
use crate::host::folder::DataFolder;
use crate::host::keys::{ClusterKey, Keys};

/// The read path of a member, without links or jobs.
pub struct ChunkReader {
    blobs: Blobs,
    disks: Vec<Vault>,
    runtime: Handle,
}

impl ChunkReader {
    /// `others` are the data directories of other members.
    /// `scratch` is marked as a restored directory, which makes the external vaults read-only.
    pub fn new(
        (data, keys_directory, others): (&Path, &Path, &[PathBuf]),
        member: &Recovered,
        keys: Keys,
        scratch: DataFolder,
        runtime: Handle,
    ) -> Result<Self, StartError> {
        let config = NodeConfig { keys: keys_directory.to_owned(), ..NodeConfig::new(scratch.root()) };
        let (own, state) = (member.group.replica, member.state.clone());
        let catalog: Catalog = Box::new(move |read| read(state.as_ref()));
        let (_, alone) = watch::channel(Arc::new(Membership {
            members: vec![own],
            arbiters: Vec::new(),
            ..member.membership.clone()
        }));
        let host = Arc::new(Host::new(config, keys, scratch));
        let blobs = Blobs::new(host, vault_in(data)?, Arc::default(), alone, (own, catalog));
        let disks =
            others.iter().map(|data| vault_in(data)).chain([Ok(blobs.vault.clone())]).collect::<Result<_, _>>()?;
        Ok(Self { blobs, disks, runtime })
    }

    /// No job checks the vaults' markers here, and each read would wait for that. Every chunk is verified by its digest.
    pub fn skip_marker_checks(&self) -> Result<(), ReadError> {
        self.blobs.vaults().map(|vaults| vaults.handles.iter().for_each(|vault| vault.end_check()))
    }

    /// Opens the keys of encrypted bodies.
    pub fn cluster_key(&self) -> &ClusterKey {
        &self.blobs.host.keys.cluster
    }

    /// The verified bytes of a chunk, or why they cannot be had. Blocks.
    pub fn read(&self, chunk: WireChunk, whereabouts: &Whereabouts) -> Result<Bytes, String> {
        self.runtime.block_on(async {
            match read_stopped(&self.disks, chunk, &self.blobs.codes()).await {
                Some(bytes) => Ok(bytes),
                None => self.blobs.read_whole(chunk, whereabouts).await.map_err(|error| error.to_string()),
            }
        })
    }
}

fn vault_in(data: &Path) -> Result<Vault, StartError> {
    Vault::existing(data.join("vault").as_path()).map_err(|error| StartError::Vault(error.to_string()))
}
