//! The account of each volume: whether a write fits, and which writes are in flight. [`placement::space`] has the rules.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use placement::space::{Account, Class};
use types::limits::CHUNK_LEN;

use super::volume::Volume;
use super::{Vault, VaultError, io_failed, write};
use crate::disk::Size;

/// Where the writes through one handle of a vault stop.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub(super) reserve_len: u64,
    pub(super) class: Class,
}

/// The bytes of the unfinished writes on one volume.
#[derive(Default)]
pub(super) struct InFlight(AtomicU64);

/// The space of one write, which stays counted until this is dropped.
pub(super) struct Claim<'a> {
    in_flight: &'a InFlight,
    len: u64,
}

impl Vault {
    /// The same vault, whose writes stop where this class must. Without this call they are [`Class::Client`].
    #[must_use]
    pub fn for_class(&self, class: Class) -> Self {
        Self { class, ..self.clone() }
    }

    /// Fails unless a volume that takes writes has space for a file of this length. The write itself checks again.
    pub fn admit(&self, len: u64) -> Result<(), VaultError> {
        let mut outcome = Err(None);
        for volume in self.volumes.writable() {
            outcome = outcome.or_else(|_| self.admit_on(&volume, len).map_err(Some));
        }
        outcome.map_err(|error| error.unwrap_or_else(|| write::no_disk(&self.volumes)))
    }

    /// Disks that take writes and have space for a chunk. Without disks, the data directory counts as one.
    #[must_use]
    pub fn disks_with_space(&self) -> usize {
        self.volumes.writable().iter().filter(|volume| self.admit_on(volume, CHUNK_LEN as u64).is_ok()).count()
    }

    pub(super) fn limit(&self) -> Limit {
        Limit { reserve_len: self.reserve_len, class: self.class }
    }

    pub(super) fn admit_on(&self, volume: &Volume, len: u64) -> Result<(), VaultError> {
        let size = match &volume.disk {
            Some(disk) => disk.usage.lock().size(),
            None => crate::disk::measure(&volume.folder).map_err(|error| io_failed(&volume.folder, &error))?,
        };
        self.limit().admit(&volume.folder, size, volume.in_flight.0.load(Ordering::SeqCst), len)
    }
}

impl Limit {
    pub(super) fn account(self, size: Size) -> Account {
        Account { total_len: size.total_len, free_len: size.free_len, in_flight_len: 0, reserve_len: self.reserve_len }
    }

    fn admit(self, folder: &Path, size: Size, in_flight_len: u64, len: u64) -> Result<(), VaultError> {
        let admitted = Account { in_flight_len, ..self.account(size) }.admit(self.class, len);
        admitted.map_err(|refusal| VaultError::Full(format!("{} ({refusal})", folder.display())))
    }
}

impl InFlight {
    /// Counts a write if it fits beside the others.
    pub(super) fn claim(
        &self,
        folder: &Path,
        (limit, len): (Limit, u64),
        measure: impl FnOnce() -> std::io::Result<Size>,
    ) -> Result<Claim<'_>, VaultError> {
        // Counted before the measurement, so that a write that ends in between is in one of the two.
        let others_len = self.0.fetch_add(len, Ordering::SeqCst);
        let claim = Claim { in_flight: self, len };
        limit.admit(folder, measure().map_err(|error| io_failed(folder, &error))?, others_len, len)?;
        Ok(claim)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.in_flight.0.fetch_sub(self.len, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_writes_cannot_take_the_same_space() {
        let (in_flight, limit) = (InFlight::default(), Limit { reserve_len: 100, class: Class::Client });
        let claim = || in_flight.claim(Path::new("/a"), (limit, 30), || Ok(Size { free_len: 170, total_len: 1000 }));
        let (first, second) = (claim(), claim());
        assert!(first.is_ok() && second.is_ok());
        assert!(matches!(claim(), Err(VaultError::Full(_))));
        drop(first);
        assert!(claim().is_ok());
    }
}
