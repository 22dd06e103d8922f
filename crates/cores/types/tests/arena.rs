//! Copies of bytes that share allocations.

use bytes::Bytes;
use types::arena::Arena;

#[test]
fn copies_keep_their_bytes_and_short_ones_share_a_chunk() {
    let mut arena = Arena::default();
    let originals: Vec<Vec<u8>> = (0..=u8::MAX).map(|fill| vec![fill; usize::from(fill) * 20]).collect();
    let copies: Vec<Bytes> = originals.iter().map(|original| arena.copy(original)).collect();
    assert_eq!(copies, originals);
    assert_eq!(copies[1].as_ptr_range().end, copies[2].as_ptr());
    assert!(copies[255].is_unique());
}
