//! Compares the open files of the ledger with those that the next start would open. A file that was removed or replaced
//! stays readable through its handle, so no read notices the loss.

use super::rows::NAMES;
use super::{LogError, LogFiles, Named, failed, level_name, mark, sync_names};

impl LogFiles {
    /// Whether every open file still has its name, and the mark is intact. Also drops the files from the page cache, so
    /// that a check which follows reads the device.
    #[must_use]
    pub fn has_its_files(&self) -> bool {
        let _maintenance = self.maintenance.lock();
        let (rows, levels) = (self.row_files(), self.levels.read().clone());
        rows.all().into_iter().chain(&levels).for_each(|named| named.file.evict());
        let are_named = NAMES.into_iter().zip(rows.all()).all(|(name, named)| self.is_at(name, named))
            && (1..).zip(&levels).all(|(level, named)| self.is_at(&level_name(level), named));
        let writer = self.writer.lock();
        are_named && self.is_at(mark::NAME, &writer.mark.named) && writer.mark.is_stored()
    }

    /// Writes all files again from their open handles.
    pub fn restore_files(&self) -> Result<(), LogError> {
        self.restore_levels()?;
        self.rewrite(self.floor()..self.len(), &mut |range| self.rows(range))
    }

    fn restore_levels(&self) -> Result<(), LogError> {
        let (_writer, levels) = (self.writer()?, self.levels.read().clone());
        for (at, old) in levels.iter().enumerate() {
            let name = level_name(at + 1);
            if self.is_at(&name, old) {
                continue;
            }
            let temporary = format!("{name}.new");
            let new = Named::create(self.disk.as_ref(), &temporary)?;
            new.write(&old.read_range(0..old.len()?, 1)?, 0)?;
            new.sync()?;
            self.disk.rename(&temporary, &name).map_err(|source| failed(&old.name, source))?;
            self.levels.write()[at].file = new.file;
        }
        sync_names(self.disk.as_ref())
    }

    fn is_at(&self, name: &str, named: &Named) -> bool {
        self.disk.open(name).is_ok_and(|file| file.identity() == named.file.identity())
    }
}
