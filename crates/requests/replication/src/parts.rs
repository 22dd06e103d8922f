//! Decides in which parts an object is sent. With its own parts, the copy has the same ETag.

use std::ops::Range;

const MIB: u64 = 1 << 20;
/// S3, R2 and Google Cloud Storage refuse a shorter part, unless it is the last.
const PART_LEN_MIN: u64 = 5 * MIB;
/// R2's limit; the others allow 5 MiB more.
const PART_LEN_MAX: u64 = 5 * 1024 * MIB - 5 * MIB;
const PARTS_MAX: u64 = 10_000;
/// A longer object is sent in parts, so that a broken connection does not waste all of it.
const WHOLE_LEN_MAX: u64 = 64 * MIB;
const NEW_PART_LEN: u64 = 16 * MIB;

/// The bytes of one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Piece {
    pub(crate) range: Range<u64>,
    /// `None` if it must be computed first.
    pub(crate) md5: Option<[u8; 16]>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Plan {
    Whole(Piece),
    Parts(Vec<Piece>),
}

/// `own` has the length and the MD5 of each part. It is empty for an object that was put whole, whose MD5 is `md5`.
pub(crate) fn plan(len: u64, md5: [u8; 16], own: &[(u64, [u8; 16])]) -> Plan {
    if are_portable(own) {
        let mut end = 0;
        let piece = |(len, md5): &(u64, [u8; 16])| {
            end += len;
            Piece { range: end - len..end, md5: Some(*md5) }
        };
        return Plan::Parts(own.iter().map(piece).collect());
    }
    if len <= WHOLE_LEN_MAX {
        return Plan::Whole(Piece { range: 0..len, md5: own.is_empty().then_some(md5) });
    }
    let part_len = len.div_ceil(PARTS_MAX).next_multiple_of(MIB).max(NEW_PART_LEN);
    let piece = |index| Piece { range: index * part_len..len.min((index + 1) * part_len), md5: None };
    Plan::Parts((0..len.div_ceil(part_len)).map(piece).collect())
}

/// R2 needs parts of one length, and a last part that is not longer.
fn are_portable(own: &[(u64, [u8; 16])]) -> bool {
    let (Some((first, _)), Some(((last, _), others))) = (own.first(), own.split_last()) else { return false };
    *first <= PART_LEN_MAX
        && (1..=*first).contains(last)
        && others.iter().all(|(len, _)| len == first && *len >= PART_LEN_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths in MiB, and whether the MD5s are known.
    fn planned(len: u64, own: &[u64]) -> (Vec<u64>, bool) {
        let own: Vec<_> = own.iter().map(|len| (len * MIB, [1; 16])).collect();
        let pieces = match plan(len * MIB, [2; 16], &own) {
            Plan::Whole(piece) => vec![piece],
            Plan::Parts(pieces) => pieces,
        };
        assert!(pieces.windows(2).all(|pair| pair[0].range.end == pair[1].range.start));
        assert_eq!((pieces[0].range.start, pieces[pieces.len() - 1].range.end), (0, len * MIB));
        let lengths = pieces.iter().map(|piece| (piece.range.end - piece.range.start) / MIB).collect();
        (lengths, pieces.iter().all(|piece| piece.md5.is_some()))
    }

    #[test]
    fn an_object_keeps_its_parts_only_if_every_store_takes_them() {
        assert_eq!(planned(64, &[]), (vec![64], true));
        assert_eq!(planned(19, &[8, 8, 3]), (vec![8, 8, 3], true));
        assert_eq!(planned(19, &[8, 11]), (vec![19], false));
        assert_eq!(planned(8, &[8, 0]), (vec![8], false));
        assert_eq!(planned(65, &[]), (vec![16, 16, 16, 16, 1], false));
        assert_eq!(planned(70, &[30, 20, 20]), (vec![16, 16, 16, 16, 6], false));
        let (largest, _) = planned(5 << 20, &[]);
        assert_eq!((largest.len(), largest[0]), (9987, 525));
    }
}
