//! Moves files from fuller to emptier disks, so that each holds a share in proportion to its capacity.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use placement::space::Class;
use types::limits::CHUNK_LEN;

use super::listing::Listing;
use super::moves::{Moved, first_good};
use super::name::Name;
use super::volume::Volume;
use super::{Vault, VaultError, write};

/// Balancing begins when a disk lacks this part of its share, and this many standard deviations of a random placement.
const TOLERATED_PART: f64 = 0.1;
const TOLERATED_DEVIATIONS: f64 = 4.0;

/// The bytes of one disk.
#[derive(Clone, Copy, Default)]
struct Fill {
    /// What it holds and could still take.
    capacity: f64,
    stored: f64,
    files: f64,
    /// The part of `stored` under the prefix that is being balanced.
    in_prefix: f64,
}

/// The disks that take writes.
struct Shares {
    disks: Vec<Fill>,
}

impl Vault {
    /// Whether a disk holds clearly less than its share. Does no IO.
    #[must_use]
    pub fn is_uneven(&self) -> bool {
        self.shares(&self.volumes.writable(), 0).is_some_and(|shares| shares.is_uneven())
    }

    /// Evens out one prefix, as far as that also evens out the disks. A file that cannot be moved stays where it is. Returns
    /// early when the disks change. `pace` is that of [`Vault::move_files`], which must not run at the same time.
    pub async fn balance<F: Future<Output = ()>>(
        &self,
        prefix: u8,
        pace: impl Fn(u64) -> F,
    ) -> Result<Moved, VaultError> {
        let (changes, disks, mut moved) = (self.disk_changes(), self.volumes.writable(), Moved::default());
        let Some(mut shares) = self.shares(&disks, prefix).filter(Shares::can_improve) else { return Ok(moved) };
        let Listing { files, volumes, .. } = self.list_names(prefix).await?;
        let position = |volume: &Arc<Volume>| disks.iter().position(|disk| Arc::ptr_eq(disk, volume));
        let mut candidates = Vec::new();
        for (name, file) in files {
            let Some(source) = volumes.get(file.holders.trailing_zeros() as usize).and_then(position) else { continue };
            let mut ranked = disks.clone();
            self.volumes.rank(&mut ranked, name, self.reserve_len);
            candidates.push((name, file.len, source, ranked.iter().filter_map(position).collect::<Vec<_>>()));
        }
        // A reader tries the disk that ranks first, so the files go first whose disk ranks last.
        candidates.sort_by_key(|(_, _, source, ranked)| Reverse(ranked.iter().position(|disk| disk == source)));
        for (name, len, source, ranked) in candidates {
            for target in ranked {
                if self.disk_changes() != changes || self.outage().is_some() {
                    return Ok(moved);
                }
                if !shares.improves(source, target, len)
                    || self.for_class(Class::Move).admit_on(&disks[target], len).is_err()
                {
                    continue;
                }
                pace(0).await;
                if matches!(Box::pin(self.shift(name, &disks[source], &disks[target])).await, Ok(true)) {
                    shares.shift(source, target, len);
                    (moved.files, moved.len) = (moved.files + 1, moved.len + len);
                    pace(len).await;
                    break;
                }
            }
        }
        Ok(moved)
    }

    /// `None` while a disk is out of service: the others would have to be balanced again after its return.
    fn shares(&self, disks: &[Arc<Volume>], prefix: u8) -> Option<Shares> {
        let mut shares = Shares { disks: Vec::new() };
        for disk in disks {
            let ((files, stored), free) = (disk.slots.total()?, disk.free_len()?.saturating_sub(self.reserve_len));
            let (stored, in_prefix) = (stored as f64, disk.slots.known(prefix)?.sum.len as f64);
            shares.disks.push(Fill { capacity: stored + free as f64, stored, files: files as f64, in_prefix });
        }
        self.outage().is_none().then_some(shares)
    }

    /// Returns false if the file is gone, or the target holds it or another shard of its stripe.
    async fn shift(&self, name: Name, source: &Arc<Volume>, target: &Arc<Volume>) -> Result<bool, VaultError> {
        let _moving = self.volumes.moving.write().await;
        let _chunk = self.volumes.chunk_lock(name).lock().await;
        let related = if let Name::Shard(shard) = name { write::stripe_of(shard) } else { vec![name] };
        if !target.holds(related).await?.is_empty() {
            return Ok(false);
        }
        let Some((_, bytes)) = first_good(name, std::slice::from_ref(source)).await? else { return Ok(false) };
        write::write(&self.volumes, target, name, bytes.into(), self.for_class(Class::Move).limit()).await?;
        if let Err(error) = first_good(name, std::slice::from_ref(target))
            .await
            .and_then(|copy| copy.ok_or_else(|| VaultError::Missing(name.path())))
        {
            return target.remove([name].into()).await.and(Err(error));
        }
        self.volumes.moves.fetch_add(1, Ordering::SeqCst);
        source.remove([name].into()).await.map(|()| true)
    }
}

impl Shares {
    fn is_uneven(&self) -> bool {
        (0..self.disks.len()).any(|disk| {
            let (lack, files_lack) = (self.lack(disk, |fill| fill.stored), self.lack(disk, |fill| fill.files));
            let (share, files_share) = (self.disks[disk].stored + lack, self.disks[disk].files + files_lack);
            // No file is longer than a chunk, which bounds the variance of the bytes.
            let is_no_chance = lack > TOLERATED_DEVIATIONS * (share * CHUNK_LEN as f64).sqrt()
                || files_lack > TOLERATED_DEVIATIONS * files_share.sqrt();
            lack > TOLERATED_PART * share && is_no_chance
        })
    }

    fn can_improve(&self) -> bool {
        (0..self.disks.len()).any(|source| (0..self.disks.len()).any(|target| self.improves(source, target, 1)))
    }

    /// Whether a file should move. Without the test of the prefix, a new disk would get all files of the first prefixes, and
    /// the scrub could not read the disks at the same time.
    fn improves(&self, source: usize, target: usize, len: u64) -> bool {
        let (overall, in_prefix) = (|fill: &Fill| fill.stored, |fill: &Fill| fill.in_prefix);
        let (excess, lack) = (-self.lack(source, overall), self.lack(target, overall));
        excess > 0.0
            && lack > 0.0
            && excess + lack > len as f64
            && self.lack(source, in_prefix) < 0.0
            && self.lack(target, in_prefix) > 0.0
    }

    fn shift(&mut self, source: usize, target: usize, len: u64) {
        for (disk, change) in [(source, -(len as f64)), (target, len as f64)] {
            self.disks[disk].stored += change;
            self.disks[disk].in_prefix += change;
        }
    }

    /// How many bytes a disk holds less than its share.
    fn lack(&self, disk: usize, held: impl Fn(&Fill) -> f64) -> f64 {
        let capacity = self.disks.iter().map(|disk| disk.capacity).sum::<f64>().max(1.0);
        self.disks.iter().map(&held).sum::<f64>() * self.disks[disk].capacity / capacity - held(&self.disks[disk])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_prefix_and_so_each_disk_is_filled_by_capacity() {
        let fill = |(capacity, stored)| Fill { capacity, stored, files: stored, in_prefix: 0.0 };
        let mut shares = Shares { disks: [(1e6, 600.0), (2e6, 600.0), (3e6, 0.0)].map(fill).into() };
        assert!(shares.is_uneven());
        for _prefix in 0..10 {
            shares.disks.iter_mut().zip([60.0, 60.0, 0.0]).for_each(|(disk, len)| disk.in_prefix = len);
            for file in 0..120 {
                if let Some(target) = (0..3).find(|target| shares.improves(file % 2, *target, 1)) {
                    shares.shift(file % 2, target, 1);
                }
            }
            assert_eq!(shares.disks.iter().map(|disk| disk.in_prefix as u64).collect::<Vec<_>>(), [20, 40, 60]);
        }
        assert!(!shares.is_uneven());
    }

    #[test]
    fn what_chance_explains_is_not_moved() {
        let fill = |files: f64| Fill { capacity: 1e12, stored: files * CHUNK_LEN as f64, files, in_prefix: 0.0 };
        let is_uneven = |files: [f64; 2]| Shares { disks: files.map(fill).into() }.is_uneven();
        assert_eq!([[35.0, 65.0], [3500.0, 6500.0], [47e3, 53e3]].map(is_uneven), [false, true, false]);
    }
}
