//! Sealed snapshots, against the vectors of the format documents.

use verify::Receipt;
use verify::snapshot::{
    ContentCheck, ContentError, CustomerCheck, Layout, Leaf, Manifest, ManifestError, Part, Seal, SealError, Tree,
    displaced_path, leaf_salt,
};
use verify::tree::{Hash, leaf_hash, node_hash};

use crate::{between, commit_receipt, policy};

const SNAPSHOT: &str = include_str!("../../../../docs/internals/formats/snapshot.md");
const KEYS: &str = include_str!("../../../../docs/internals/formats/keys.md");
const CHUNK: usize = 4 << 20;

fn lines() -> Vec<&'static str> {
    between(SNAPSHOT, "```manifest\n", "```").lines().skip(1).collect()
}

fn unhex<const N: usize>(text: &str) -> [u8; N] {
    hex::decode(text.trim()).unwrap().try_into().unwrap()
}

fn read(lines: &[impl AsRef<[u8]>]) -> Result<Vec<Leaf>, ManifestError> {
    let root = unhex(between(SNAPSHOT, "root = ", "\n"));
    let seal = Seal { bucket: "photos".into(), name: "v1".into(), position: [0; 28], count: 3, root };
    let mut manifest = Manifest::new(&seal);
    let leaves = lines.iter().map(|line| manifest.push(line.as_ref())).collect::<Result<_, _>>()?;
    manifest.finish().map(|()| leaves)
}

fn leaf(key: &str, lens: &[usize], digest: Hash) -> Leaf {
    let parts = lens.iter().map(|&len| Part { len: len as u64, body_key: None, customer_salt: None }).collect();
    Leaf { salt: [0; 16], order: [0; 28], digest, parts, customer: None, key: key.to_owned() }
}

fn check(leaf: &Leaf, bytes: &[u8], piece_len: usize, keys: &[[u8; 32]]) -> Result<(), ContentError> {
    let mut check = ContentCheck::new(leaf, keys)?;
    bytes.to_vec().chunks_mut(piece_len).for_each(|piece| check.update(piece));
    check.finish()
}

#[test]
fn the_documents_manifest_matches_its_root_and_its_files() {
    let leaves = read(&lines()).unwrap();
    let files = [("100% ü.txt", "hello"), ("empty", ""), ("secret/note", "Each body of Entangle has its own key.")];
    for (leaf, (key, bytes)) in leaves.iter().zip(files) {
        assert_eq!((leaf.key.as_str(), leaf.salt), (key, leaf_salt(&[7; 32], key)));
        assert_eq!(check(leaf, bytes.as_bytes(), 7, &[]), Ok(()), "{key}");
        assert_eq!(check(leaf, format!("{bytes}!").as_bytes(), 7, &[]), Err(ContentError::Length), "{key}");
    }
    assert_eq!(check(&leaves[0], b"hell", 7, &[]), Err(ContentError::Length));
    assert_eq!(check(&leaves[0], b"hallo", 7, &[]), Err(ContentError::Digest));
}

#[test]
fn no_byte_or_line_of_a_manifest_can_be_changed() {
    let good: Vec<Vec<u8>> = lines().into_iter().map(Vec::from).collect();
    for (number, line) in good.iter().enumerate() {
        for (at, bit) in (0..line.len()).flat_map(|at| [(at, 1), (at, 0x20), (at, 0x80)]) {
            let mut bad = good.clone();
            bad[number][at] ^= bit;
            assert!(read(&bad).is_err(), "line {number}, byte {at}");
        }
    }
    assert_eq!(read(&good[..2]).err(), Some(ManifestError::Count(3)));
    assert_eq!(read(&[&good[..], &good[2..]].concat()).err(), Some(ManifestError::Count(3)));
    assert_eq!(read(&[&good[0], &good[0], &good[1]]).err(), Some(ManifestError::Order(2)));
}

#[test]
fn the_tree_is_that_of_rfc_6962() {
    fn root(leaves: &[u8]) -> Hash {
        let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
        if leaves.len() == 1 { leaf_hash(leaves) } else { node_hash(&root(left), &root(right)) }
    }
    let leaves: Vec<u8> = (0..70).collect();
    let mut tree = Tree::default();
    assert!(hex::encode(tree.root()).starts_with("e3b0c442"));
    for count in 1..=leaves.len() {
        tree.push(&leaves[count - 1..count]);
        assert_eq!(tree.root(), root(&leaves[..count]), "{count}");
    }
}

#[test]
fn chunks_end_with_parts_and_an_empty_part_is_a_chunk() {
    let bytes: Vec<u8> = (0..2 * CHUNK + 9).map(|at| (at % 251) as u8).collect();
    let mut all = blake3::Hasher::new();
    all.update(b"entangle/content/v1\n");
    for chunk in [&bytes[..CHUNK], &bytes[CHUNK..CHUNK + 9], &bytes[CHUNK + 9..], &[]] {
        all.update(&(chunk.len() as u32).to_be_bytes()).update(blake3::hash(chunk).as_bytes());
    }
    let digest = *all.finalize().as_bytes();
    for piece_len in [65_521, CHUNK, 3 * CHUNK] {
        assert_eq!(check(&leaf("k", &[CHUNK + 9, CHUNK, 0], digest), &bytes, piece_len, &[]), Ok(()));
    }
    assert_eq!(check(&leaf("k", &[CHUNK + 9, CHUNK], digest), &bytes, CHUNK, &[]), Err(ContentError::Digest));
}

#[test]
fn a_customer_encrypted_object_needs_its_key() {
    let plain = b"The customer keeps this key.";
    let stored: [u8; 28] = unhex(between(KEYS, "customer-encrypted", "\n"));
    let (key, salt) = (std::array::from_fn(|at| at as u8), std::array::from_fn(|at| 0xa0 + at as u8));
    let mut leaf = leaf("k", &[plain.len()], *blake3::hash(&stored).as_bytes());
    leaf.customer = Some(CustomerCheck { salt, check: unhex(between(KEYS, "customer-check", "\n")) });
    leaf.parts[0].customer_salt = Some(salt);
    assert!(Leaf::parse(leaf.to_line().as_bytes()) == Some(leaf.clone()));
    assert_eq!(check(&leaf, plain, 5, &[[9; 32], key]), Ok(()));
    assert_eq!(check(&leaf, plain, 5, &[[9; 32]]), Err(ContentError::CustomerKey));
    assert_eq!(check(&leaf, &stored, 5, &[key]), Err(ContentError::Digest));
}

#[test]
fn keys_that_cannot_be_paths_are_displaced() {
    let long = "x".repeat(256);
    let plain = ["a.txt", "a/b", "ab", "folder/file", "new\nline", "ü/..a"];
    let displaced = ["../up", ".", ".Entangle-Snapshot/manifest", "/root", "a", "b//c", "full/", "nul\0", &long];
    let mut expected: Vec<(&str, Option<String>)> = vec![("folder/", None)];
    expected.extend(plain.map(|key| (key, Some(key.to_owned()))));
    expected.extend(displaced.map(|key| (key, Some(displaced_path(key)))));
    expected.sort();
    let mut layout = Layout::default();
    let leaves = expected.iter().map(|(key, path)| leaf(key, &[usize::from(path.is_some())], [0; 32]));
    let mut placed: Vec<_> = leaves.flat_map(|leaf| layout.push(leaf)).collect();
    placed.extend(layout.finish());
    let mut found: Vec<_> = placed.iter().map(|placed| (placed.leaf.key.as_str(), placed.path.clone())).collect();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn a_commit_receipt_proves_no_seal() {
    let receipt = Receipt::from_bytes(&commit_receipt()).unwrap();
    assert!(matches!(Seal::verify(&receipt, &policy()), Err(SealError::NotIncluded)));
}
