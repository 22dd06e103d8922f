//! Reads the chunks of a stopped member: from its disk, from the external vaults, or from the disks of other members.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dace::Membership;
use store::vault::Vault;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{Salvage, SalvageError};
use crate::blobs::fetch::Whereabouts;
use crate::blobs::shards::format::assemble;
use crate::blobs::{Blobs, Catalog};
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::group::runtime::recover::Recovered;
use crate::host::Host;
use crate::host::folder::DataFolder;
use crate::host::keys::{ClusterKey, Keys};
use crate::net::requests::WireChunk;

pub(super) struct Sources {
    blobs: Blobs,
    others: Vec<Vault>,
    runtime: Handle,
}

impl Sources {
    /// `scratch` is marked as a restored directory, which makes the external vaults read-only.
    pub(super) fn new(
        wanted: &Salvage,
        member: &Recovered,
        keys: Keys,
        scratch: DataFolder,
        runtime: Handle,
    ) -> Result<Self, SalvageError> {
        let config = NodeConfig { keys: wanted.from_keys.clone(), ..NodeConfig::new(scratch.root()) };
        let (own, state) = (member.group.replica, member.state.clone());
        let catalog: Catalog = Box::new(move |read| read(state.as_ref()));
        let (_, alone) = watch::channel(Arc::new(Membership { members: vec![own], ..member.membership.clone() }));
        let host = Arc::new(Host::new(config, keys, scratch));
        let blobs = Blobs::new(host, vault_in(&wanted.from)?, Arc::default(), alone, (own, catalog));
        // No job checks the markers here, and each read would wait for that. Every chunk is verified by its digest.
        blobs.vaults().map_err(super::damaged)?.handles.iter().for_each(|vault| vault.end_check());
        let others = wanted.also.iter().map(PathBuf::as_path).map(vault_in).collect::<Result<_, _>>()?;
        Ok(Self { blobs, others, runtime })
    }

    pub(super) fn cluster_key(&self) -> &ClusterKey {
        &self.blobs.host.keys.cluster
    }

    /// The verified bytes of a chunk, or why they cannot be had. Blocks.
    pub(super) fn read(&self, chunk: WireChunk, whereabouts: &Whereabouts) -> Result<Bytes, String> {
        self.runtime.block_on(async {
            for vault in &self.others {
                if let Ok(bytes) = vault.get_named(chunk.name(), chunk.chunk.len).await {
                    return Ok(bytes);
                }
            }
            let error = match self.blobs.read_whole(chunk, whereabouts).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error.to_string(),
            };
            let all = [std::slice::from_ref(&self.blobs.vault), &self.others].concat();
            assemble(&all, chunk, &self.blobs.codes()).await.ok_or(error)
        })
    }
}

fn vault_in(data: &Path) -> Result<Vault, StartError> {
    Vault::existing(data.join("vault").as_path()).map_err(|error| StartError::Vault(error.to_string()))
}
