//! Any bytes as the description of an archived segment, as one of its tiles, and as its index of names.
#![no_main]

use std::sync::LazyLock;

use ledger::tree::{Hash, TILE_WIDTH, leaf_hash, root_of_hashes};
use store::log::{ENTRY_LEN, NameIndex, decode_tile, encode_tile, is_tile_of};
use types::archive::LedgerSegment;

/// The root of a tile whose entries are all zero.
static ROOT: LazyLock<Hash> = LazyLock::new(|| root_of_hashes([leaf_hash(&[0; ENTRY_LEN]); TILE_WIDTH]));

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    description(bytes);
    tile(bytes);
    side_records(bytes);
    let mut index = NameIndex::new(256, bytes);
    index.insert("photos", "cat");
    assert!(NameIndex::new(256, &index.to_bytes()).may_hold("photos", "cat"));
});

fn description(bytes: &[u8]) {
    let Ok(segment) = minicbor::decode::<LedgerSegment>(bytes) else { return };
    let (entries, mut end) = (segment.entries(), 0);
    for index in entries.clone().step_by(TILE_WIDTH) {
        let (tile, range) = segment.tile_of(index).expect("each entry is in a tile");
        assert_eq!(range.start, end, "the tiles follow each other");
        assert_eq!(tile.len == 0, segment.gaps().any(|gap| gap.contains(&index)));
        end = range.end;
    }
    let _ = (segment.name(), segment.placement.len());
}

fn tile(bytes: &[u8]) {
    let Some(rows) = decode_tile(bytes, &ROOT) else { return };
    assert!(rows.len() == TILE_WIDTH && is_tile_of(bytes, &rows));
    assert_eq!(decode_tile(&encode_tile(&rows), &ROOT), Some(rows));
}

/// Random bytes hardly ever have the right root, so they also follow valid entries. The first byte counts the empty side records before them.
fn side_records(bytes: &[u8]) {
    let Some((&empty, sides)) = bytes.split_first() else { return };
    let plain = [&vec![0; TILE_WIDTH * ENTRY_LEN + 4 * usize::from(empty)], sides].concat();
    tile(&[&[1][..], &(plain.len() as u32).to_be_bytes(), &lz4_flex::block::compress(&plain)].concat());
}
