//! The index of the object names in an archived segment, with which an erasure skips the segments that lack its key.
//!
//! The index is part of the segment's body, and is built from the side records that are still readable. So the rewrite that
//! erases a name also removes its fingerprint.

use std::collections::BTreeSet;

/// The fingerprints of the names in one segment.
#[derive(Debug)]
pub struct NameIndex {
    first: u64,
    fingerprints: BTreeSet<[u8; 4]>,
}

impl NameIndex {
    /// The index of the segment that begins with the entry `first`, from its stored bytes.
    #[must_use]
    pub fn new(first: u64, bytes: &[u8]) -> Self {
        Self { first, fingerprints: bytes.as_chunks().0.iter().copied().collect() }
    }

    /// Adds a name.
    pub fn insert(&mut self, bucket: &str, key: &str) {
        self.fingerprints.insert(self.fingerprint(bucket, key));
    }

    /// False only if no side record of the segment has this name.
    #[must_use]
    pub fn may_hold(&self, bucket: &str, key: &str) -> bool {
        self.fingerprints.contains(&self.fingerprint(bucket, key))
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.fingerprints.iter().flatten().copied().collect()
    }

    fn fingerprint(&self, bucket: &str, key: &str) -> [u8; 4] {
        let (mut hasher, mut start) = (blake3::Hasher::new(), [0; 4]);
        hasher.update(&self.first.to_be_bytes()).update(bucket.as_bytes()).update(b"/").update(key.as_bytes());
        hasher.finalize_xof().fill(&mut start);
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_vector_holds_its_name_only() {
        let index = NameIndex::new(256, &0xb348_0a01_u32.to_be_bytes());
        assert!(index.may_hold("photos", "cat") && !index.may_hold("photos", "dog"));
    }
}
