//! The files that were written lately. Garbage collection finds failed uploads among them, without a listing.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::name::Name;

/// Files that a volume remembers until they are taken; about 8 MiB.
const FILES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Written(Mutex<Recent>);

#[derive(Default)]
pub(super) struct Recent {
    pub(super) files: Vec<(Name, u64)>,
    /// The prefixes of the files beyond the limit.
    pub(super) prefixes: BTreeSet<u8>,
}

impl Written {
    pub(super) fn record(&self, name: Name, len: u64) {
        let mut recent = self.0.lock();
        if recent.files.len() < FILES_MAX {
            recent.files.push((name, len));
        } else {
            recent.prefixes.insert(name.prefix());
        }
    }

    pub(super) fn take(&self) -> Recent {
        std::mem::take(&mut self.0.lock())
    }
}
