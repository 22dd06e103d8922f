//! One batch that changes bodies: it writes the packs, syncs them, and only then commits the rows that refer to them.

use bytes::Bytes;
use types::state::{BodyDigest, ReadError};
use xxhash_rust::xxh3::xxh3_64;

use super::PACKED_LEN_MIN;
use super::files::{Appender, PackFiles};
use super::index::{self, Content, Edit, Usage};
use crate::state::StateError;
use crate::state::rows::{Change, RowStore, Space};

/// The caller holds the lock under which the index changes, and with it the appender.
pub(super) struct Batch<'a, S> {
    rows: &'a S,
    files: &'a PackFiles,
    appender: &'a mut Appender,
    pub(super) edit: Edit<'a>,
}

impl<'a, S: RowStore> Batch<'a, S> {
    pub(super) fn new(rows: &'a S, files: &'a PackFiles, appender: &'a mut Appender) -> Self {
        Self { rows, files, appender, edit: Edit::new(rows) }
    }

    /// Sets or removes the body of a key.
    pub(super) fn write(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), StateError> {
        let Some(bytes) = value.as_ref().filter(|bytes| bytes.len() >= PACKED_LEN_MIN) else {
            if !self.edit.point(&key, None).map_err(self.unreadable())? || value.is_some() {
                self.edit.set(Space::BODIES, key, value);
            }
            return Ok(());
        };
        let digest = BodyDigest::of(bytes);
        let old = self.edit.content(&digest.hash).map_err(self.unreadable())?;
        self.store(digest.hash, bytes, old, 1)?;
        self.point(key, digest)
    }

    /// Gives a key the body of a link, without reading it. If an accepted loss has removed that body, the key has none.
    pub(super) fn link(&mut self, key: Bytes, link: &[u8]) -> Result<(), StateError> {
        let digest = index::decode_digest(link).map_err(self.unreadable())?;
        let Some(old) = self.edit.content(&digest.hash).map_err(self.unreadable())? else {
            return self.write(key, None);
        };
        self.edit.replace_content(digest.hash, Some(old), Some(Content { references: old.references + 1, ..old }));
        self.point(key, digest)
    }

    /// Gives a key a body that is in the packs already, although the index may not know it yet.
    pub(super) fn adopt(&mut self, key: Bytes, hash: [u8; 32], found: Content) -> Result<(), StateError> {
        let old = self.edit.content(&hash).map_err(self.unreadable())?;
        let new = Content { references: old.map_or(0, |old| old.references) + 1, ..old.unwrap_or(found) };
        self.edit.replace_content(hash, old, Some(new));
        self.point(key, BodyDigest { len: found.at.len, hash })
    }

    /// Makes a body that already counts the key replace its old one.
    fn point(&mut self, key: Bytes, digest: BodyDigest) -> Result<(), StateError> {
        let was_packed = self.edit.point(&key, Some(digest)).map_err(self.unreadable())?;
        if !was_packed && !matches!(self.edit.get(Space::BODIES, key.clone()), Ok(None)) {
            self.edit.set(Space::BODIES, key, None);
        }
        Ok(())
    }

    /// Replaces the damaged copy of a body for all keys that have it. Returns false if no key has it in a pack.
    pub(super) fn repair(&mut self, bytes: &[u8]) -> Result<bool, StateError> {
        let hash = BodyDigest::of(bytes).hash;
        let Some(old) = self.edit.content(&hash).map_err(self.unreadable())? else { return Ok(false) };
        self.store(hash, bytes, Some(old), 0).map(|()| true)
    }

    /// Adds references to a body. An existing copy is read first, so that a new object never inherits damage.
    fn store(&mut self, hash: [u8; 32], bytes: &[u8], old: Option<Content>, added: u64) -> Result<(), StateError> {
        let references = old.map_or(0, |old| old.references) + added;
        let new = match old.filter(|old| self.files.read(*old).is_ok_and(|stored| stored == bytes)) {
            Some(intact) => Content { references, ..intact },
            None => Content { at: self.appender.append(self.files, bytes)?, checksum: xxh3_64(bytes), references },
        };
        self.edit.replace_content(hash, old, Some(new));
        Ok(())
    }

    /// Commits the edit together with other changes.
    pub(super) fn commit(self, mut changes: Vec<Change>, applied: Option<Vec<u8>>) -> Result<(), StateError> {
        // The database may make any batch durable at any time.
        self.appender.sync(self.files)?;
        let (edited, live_lens) = self.edit.finish();
        changes.extend(edited);
        let usages: Vec<(u64, Usage)> = {
            let known = self.files.usage.lock();
            let changed = |(pack, by)| {
                let usage = known.get(&pack).copied().unwrap_or_default();
                (pack, Usage { live_len: usage.live_len.saturating_add_signed(by), ..usage })
            };
            live_lens.into_iter().map(changed).collect()
        };
        changes.extend(usages.iter().map(|(pack, usage)| Usage::change(*pack, Some(*usage))));
        self.rows.commit(changes, applied)?;
        let mut known = self.files.usage.lock();
        for (pack, usage) in usages {
            known.entry(pack).or_default().live_len = usage.live_len;
        }
        Ok(())
    }

    fn unreadable(&self) -> impl Fn(ReadError) -> StateError + use<'a, S> {
        let files = self.files;
        move |error| files.unreadable_index(error)
    }
}
