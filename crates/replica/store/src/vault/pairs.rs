//! Two copies of a chunk on different disks, which a single node stores while too few of its disks work for an erasure code.

use bytes::Bytes;
use types::limits::CHUNK_LEN;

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
        write::copies(&self.volumes, Name::Chunk(name), bytes, (Vec::new(), PAIR), self.reserve_len).await.map(drop)
    }

    /// Disks that take writes and are not full. Without disks, the data directory counts as one.
    #[must_use]
    pub fn disks_with_space(&self) -> usize {
        let len = CHUNK_LEN as u64;
        let has_space = |free: &Option<u64>| {
            free.map_or_else(|| self.check_room(len).is_ok(), |free| free >= self.reserve_len.saturating_add(len))
        };
        self.volumes.writable().iter().map(|volume| volume.free_len()).filter(has_space).count()
    }

    pub(super) fn check_pair(&self) -> Result<(), VaultError> {
        if self.disks_with_space() >= PAIR {
            return Ok(());
        }
        let outage = self.outage().map(|outage| format!("; {outage}")).unwrap_or_default();
        Err(VaultError::NoDisk(format!("a bucket with a code needs two working disks with free space{outage}")))
    }
}
