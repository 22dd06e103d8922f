//! The entry point of the fuzz target `backup_manifest`. It takes any bytes, and panics only if a parser breaks an invariant.

use node::export::snapshot::Reference;

use super::blobs::{backup_at, manifest_path};
use super::bodies::{BodyFinder, Rows};
use super::manifest::Manifest;
use crate::backup::items;

/// Parses bytes as a manifest, an index, a segment of the catalog and a segment of the ledger.
pub fn all(bytes: &[u8]) {
    if let Ok(manifest) = minicbor::decode::<Manifest>(bytes) {
        let _ = manifest.snapshot.check(None);
        index(&manifest.indexes);
        let encoded = minicbor::to_vec(&manifest).expect("writing to a vector cannot fail");
        let summary = manifest.summary();
        assert_eq!(minicbor::decode(&encoded).ok().as_ref().map(Manifest::summary).as_ref(), Some(&summary));
        assert!(backup_at(&manifest_path(&summary.id)).is_none_or(|id| id == summary.id));
    }
    index(bytes);
    if let Ok(rows) = Rows::parse(bytes.to_vec()) {
        for body in BodyFinder::default().find(&rows).unwrap_or_default() {
            body.chunks().for_each(drop);
        }
    }
    assert!(items::entries(bytes.to_vec()).map_while(|entry| entry).count() <= bytes.len() / ledger::Entry::LEN);
}

fn index(bytes: &[u8]) {
    if let Ok(references) = Reference::parse_all(bytes) {
        assert_eq!(references.into_iter().flat_map(Reference::to_bytes).collect::<Vec<_>>(), bytes);
    }
}
