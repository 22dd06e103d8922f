//! The tags of an object that an access decision has read.

use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

use super::VersionSelector;

/// A command that carries this record is refused with [`crate::Refusal::AccessChanged`] if the version has other tags by then.
/// A missing version and a delete marker have no tags.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct SeenTags {
    /// The object's key. The command must touch its slot.
    #[n(0)]
    pub key: String,
    /// `None`: whichever version is current.
    #[n(1)]
    pub version: Option<VersionSelector>,
    #[cbor(n(2), with = "minicbor::bytes")]
    digest: [u8; 32],
}

impl SeenTags {
    /// The most records in one command. DeleteObjects needs one for each of its 1,000 items.
    pub const COUNT_MAX: usize = 1024;

    /// Records that a version had these tags.
    #[must_use]
    pub fn new(key: &str, version: Option<VersionSelector>, tags: &[(String, String)]) -> Self {
        Self { key: key.to_owned(), version, digest: digest(tags) }
    }

    /// Whether these are the tags that were seen.
    #[must_use]
    pub fn matches(&self, tags: &[(String, String)]) -> bool {
        self.digest == digest(tags)
    }
}

fn digest(tags: &[(String, String)]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for text in tags.iter().flat_map(|(key, value)| [key, value]) {
        hash.update((text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    }
    hash.finalize().into()
}
