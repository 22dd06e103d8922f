//! The account of the data directory's volume. It is measured periodically and asked on every write, so that writes are
//! rejected before a full disk stalls the journal. [`placement::space`] has the rules.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use placement::space::{Account, Class, NoSpace};

/// The free space of the data directory's file system.
pub(crate) struct Space {
    folder: PathBuf,
    reserve: u64,
    free: AtomicU64,
    total: AtomicU64,
    /// The bytes that were admitted since the last measurement began.
    admitted: AtomicU64,
    /// The bytes of all [`Claim`]s.
    claimed: AtomicU64,
}

/// The space of a copy that has not been executed yet. It stays counted until this is dropped.
pub(crate) struct Claim<'a> {
    space: &'a Space,
    len: u64,
}

impl Space {
    pub(crate) fn new(folder: PathBuf, reserve: u64) -> Self {
        let [free, total, admitted, claimed] = [u64::MAX, 0, 0, 0].map(AtomicU64::new);
        let space = Self { folder, reserve, free, total, admitted, claimed };
        space.measure();
        space
    }

    /// Asks the file system. An error leaves the last figure: the writes themselves will tell.
    pub(crate) fn measure(&self) {
        self.admitted.store(0, Ordering::Relaxed);
        if let Ok(size) = store::disk::measure(&self.folder) {
            self.free.store(size.free_len, Ordering::Relaxed);
            self.total.store(size.total_len, Ordering::Relaxed);
        }
    }

    /// The account at the last measurement.
    pub(crate) fn account(&self) -> Account {
        let total_len = self.total.load(Ordering::Relaxed);
        Account { total_len, free_len: self.free(), in_flight_len: 0, reserve_len: self.reserve }
    }

    /// Admits a write and counts it, or refuses it. Measures again when the admitted writes may have used up the last figure.
    pub(crate) fn admit(&self, class: Class, len: u64) -> Result<(), NoSpace> {
        let measured = self.account();
        measured.admit(class, len)?;
        if len > 0 {
            let in_flight_len = self.admitted.fetch_add(len, Ordering::Relaxed);
            if (Account { in_flight_len, ..measured }).admit(class, len).is_err() {
                self.measure();
                self.account().admit(class, len)?;
                self.admitted.fetch_add(len, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Claims the space of a copy that a deletion may need, beside the `unstored_len` bytes that are executed and not on disk.
    pub(crate) fn claim(&self, len: u64, unstored_len: u64) -> Result<Claim<'_>, NoSpace> {
        let in_flight_len = self.claimed.fetch_add(len, Ordering::SeqCst).saturating_add(unstored_len);
        let claim = Claim { space: self, len };
        self.measure();
        Account { in_flight_len, ..self.account() }.admit_before_freeing(len).map(|()| claim)
    }

    /// Free bytes at the last measurement; 0 if the inodes are running out.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// The reserve in bytes.
    pub(crate) fn reserve(&self) -> u64 {
        self.reserve
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.space.claimed.fetch_sub(self.len, Ordering::SeqCst);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_writes_cannot_spend_one_measurement_twice() {
        let folder = tempfile::tempdir().unwrap();
        let space = Space::new(folder.path().to_owned(), 1 << 60);
        // The last measurement allowed 100 bytes, and the next one will allow none.
        space.free.store((1 << 60) + 100, Ordering::Relaxed);
        assert!(space.admit(Class::Client, 60).is_ok());
        assert!(space.admit(Class::Client, 60).is_err());
        assert!(space.admit(Class::Freeing, 0).is_ok());
    }
}
