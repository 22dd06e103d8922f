//! Two copies of a chunk on different disks, which a single node stores while too few of its disks work for an erasure code.

use bytes::Bytes;
use futures::future::join_all;
use types::limits::CHUNK_LEN;

use super::directory::ReadOptions;
use super::moves::first_good;
use super::name::Name;
use super::{ChunkName, Vault, VaultError, write};

/// The copies of a pair.
pub(super) const PAIR: usize = 2;

impl Vault {
    /// Like [`Vault::put_named`], but on two disks.
    pub async fn put_pair(&self, name: ChunkName, bytes: Bytes) -> Result<(), VaultError> {
        if bytes.is_empty() || bytes.len() > CHUNK_LEN {
            return Err(VaultError::Len(bytes.len()));
        }
        // Otherwise each refused write would leave one copy behind, and retries would fill the last disk.
        self.check_pair()?;
        // Balancing could otherwise move the first copy to the disk that then gets the second.
        let _chunk = self.volumes.chunk_lock(Name::Chunk(name)).lock().await;
        write::copies(&self.volumes, Name::Chunk(name), bytes, (Vec::new(), PAIR), self.limit()).await.map(drop)
    }

    /// Reads every copy of a chunk that several disks hold, and writes a good copy over each bad one. Returns a result for each
    /// bad copy, and none if no copy is good. Other reads stop at the first good copy.
    pub async fn repair_pair(&self, name: ChunkName) -> Vec<Result<(), VaultError>> {
        let (name, disks) = (Name::Chunk(name), self.volumes.writable());
        if disks.len() < PAIR {
            return Vec::new();
        }
        let lookups: Vec<_> = disks.iter().map(|disk| disk.holds(vec![name])).collect();
        let mut holders = Vec::new();
        for (disk, held) in disks.iter().zip(join_all(lookups).await) {
            holders.extend(held.is_ok_and(|names| !names.is_empty()).then(|| disk.clone()));
        }
        if holders.len() < PAIR {
            return Vec::new();
        }
        let mut bad = Vec::new();
        for disk in &holders {
            if let Err(VaultError::Damaged(_) | VaultError::Io { .. }) = disk.read(name, ReadOptions::default()).await {
                bad.push(disk.clone());
            }
        }
        if bad.is_empty() {
            return Vec::new();
        }
        // The good copy is read again under the lock, so that the write cannot bring back a removed chunk.
        let _moving = self.volumes.moving.write().await;
        holders.retain(|disk| !write::contains(&bad, disk));
        let Ok(Some((_, bytes))) = first_good(name, &holders).await else { return Vec::new() };
        let mut results = Vec::new();
        for disk in bad {
            let key = self.volumes.tag_key.get().cloned();
            results.push(disk.write(name, bytes.clone().into(), self.limit(), key).await);
        }
        results
    }

    pub(super) fn check_pair(&self) -> Result<(), VaultError> {
        if self.disks_with_space() >= PAIR {
            return Ok(());
        }
        let outage = self.outage().map(|outage| format!("; {outage}")).unwrap_or_default();
        Err(VaultError::NoDisk(format!("a bucket with a code needs two working disks with free space{outage}")))
    }
}
