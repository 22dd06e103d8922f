//! The vault through its public door.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use store::vault::{Vault, VaultError, collectable};
use types::Timestamp;
use types::limits::{CHUNK_LEN, COLLECT_AFTER_NS};
use types::object::{Placement, PlacementId};

const HOUR_NS: u64 = 3600 * 1_000_000_000;

async fn place(vault: &Vault, id: u8, placed_at: Timestamp, bodies: &[&[u8]]) -> Placement {
    let mut placement = Placement { id: PlacementId([id; 16]), placed_at, chunks: Vec::new() };
    for (index, body) in (0..).zip(bodies) {
        let chunk = vault.put_chunk(placement.id, placed_at, index, Bytes::copy_from_slice(body)).await.unwrap();
        placement.chunks.push(chunk);
    }
    placement
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.file_name().unwrap() != "version" {
            found.push(path);
        }
    }
    found
}

#[tokio::test]
async fn only_a_stored_chunk_can_be_flushed() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::local(folder.path().join("vault")).unwrap();
    let placement = place(&vault, 1, Timestamp(7), &[b"chunk"]).await;
    let name = vault.list().await.unwrap()[0];
    vault.flush_chunk(name).await.unwrap();
    vault.delete(&placement).await.unwrap();
    assert!(matches!(vault.flush_chunk(name).await, Err(VaultError::Missing(_))));
}

#[tokio::test]
async fn a_body_is_read_back_chunk_by_chunk() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap();
    let large = vec![5; CHUNK_LEN];
    let placement = place(&vault, 1, Timestamp(7), &[&large, b"the rest"]).await;
    assert_eq!(placement.len(), CHUNK_LEN as u64 + 8);
    let vault = Vault::local(&path).unwrap();
    assert_eq!(vault.get_chunk(&placement, 0).await.unwrap(), large);
    assert_eq!(vault.get_chunk(&placement, 1).await.unwrap(), &b"the rest"[..]);
    assert!(matches!(vault.get_chunk(&placement, 2).await, Err(VaultError::Missing(_))));
    let names = vault.list().await.unwrap();
    assert_eq!(
        names.iter().map(|name| (name.placed_at, name.index)).collect::<Vec<_>>(),
        [(Timestamp(7), 0), (Timestamp(7), 1)]
    );
    vault.delete(&placement).await.unwrap();
    vault.delete(&placement).await.unwrap();
    assert!(vault.list().await.unwrap().is_empty());
    assert!(matches!(vault.get_chunk(&placement, 0).await, Err(VaultError::Missing(_))));
}

#[tokio::test]
async fn no_file_changes_after_a_vault_is_closed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap();
    let placement = place(&vault, 0, Timestamp(7), &[b"kept"]).await;
    let mut writes = tokio::task::JoinSet::new();
    for id in 1..=4 {
        let (vault, body) = (vault.clone(), Bytes::from(vec![id; 1 << 20]));
        writes.spawn(async move { vault.put_chunk(PlacementId([id; 16]), Timestamp(7), 0, body).await });
    }
    while files(&path).len() == 1 {
        tokio::task::yield_now().await;
    }
    vault.close();
    let closed = files(&path);
    writes.join_all().await;
    let late = vault.put_chunk(PlacementId([9; 16]), Timestamp(7), 0, Bytes::from_static(b"late")).await;
    let _ = vault.delete(&placement).await;
    assert_eq!(files(&path), closed);
    assert!(late.is_err());
}

#[tokio::test]
async fn chunks_of_impossible_lengths_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::local(folder.path().join("vault")).unwrap();
    for len in [0, CHUNK_LEN + 1] {
        let put = vault.put_chunk(PlacementId([1; 16]), Timestamp(1), 0, vec![0; len].into()).await;
        assert!(matches!(put, Err(VaultError::Len(found)) if found == len));
    }
    assert!(matches!(vault.admit(u64::MAX), Err(VaultError::Full(_))));
    assert!(vault.admit(1).is_ok());
    assert!(matches!(vault.clone().with_reserve(u64::MAX).admit(1), Err(VaultError::Full(_))));
}

#[tokio::test]
async fn a_changed_chunk_is_named_and_never_served() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap();
    let placement = place(&vault, 1, Timestamp(7), &[b"the bytes of a body"]).await;
    let file = files(&path).pop().unwrap();
    let whole = std::fs::read(&file).unwrap();
    for offset in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[offset] ^= 1;
        std::fs::write(&file, &flipped).unwrap();
        let error = vault.get_chunk(&placement, 0).await.unwrap_err();
        assert!(matches!(error, VaultError::Damaged(_)), "{error}");
        assert!(error.to_string().contains(file.file_name().unwrap().to_str().unwrap()), "{error}");
    }
    std::fs::write(&file, &whole[1..]).unwrap();
    assert!(matches!(vault.get_chunk(&placement, 0).await, Err(VaultError::Damaged(_))));
    std::fs::write(&file, &whole).unwrap();
    vault.get_chunk(&placement, 0).await.unwrap();
}

#[tokio::test]
async fn what_a_crash_left_half_written_is_removed_and_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap();
    let placement = place(&vault, 0xab, Timestamp(7), &[b"whole"]).await;
    let half = path.join("ab").join("0000000000000007-abab-00000001-00#1");
    let foreign = path.join("ab").join("notes#not-a-number");
    std::fs::write(&half, "ha").unwrap();
    std::fs::write(&foreign, "mine").unwrap();
    let vault = Vault::local(&path).unwrap();
    assert_eq!(vault.holdings().await.unwrap()[0xab].files, 1);
    assert!(!half.exists());
    assert!(foreign.exists());
    vault.get_chunk(&placement, 0).await.unwrap();
}

#[tokio::test]
async fn a_vault_of_another_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    drop(Vault::local(&path).unwrap());
    std::fs::write(path.join("version"), "entangle vault 3\n").unwrap();
    let error = Vault::local(&path).err().unwrap();
    assert!(matches!(&error, VaultError::Version { found, .. } if found.contains('3')), "{error}");
}

#[test]
fn only_old_bodies_that_nothing_refers_to_are_collectable() {
    let watermark = Timestamp(10 * HOUR_NS);
    let edge = watermark.minus_ns(COLLECT_AFTER_NS);
    assert!(!collectable(edge, watermark, false));
    assert!(collectable(edge.minus_ns(1), watermark, false));
    assert!(!collectable(Timestamp(0), watermark, true));
    assert!(!collectable(Timestamp(0), Timestamp(HOUR_NS), false), "the watermark is younger than the delay");
}

#[tokio::test]
async fn bodies_are_listed_and_removed_with_all_their_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::local(folder.path().join("vault")).unwrap();
    place(&vault, 1, Timestamp(HOUR_NS), &[b"dead", b"and buried"]).await;
    place(&vault, 2, Timestamp(HOUR_NS), &[b"alive"]).await;
    let mut swept = store::vault::Swept::default();
    let body = vault.list_bodies(1, &mut swept).await.unwrap().pop().unwrap();
    assert_eq!((body.placed_at, body.len), (Timestamp(HOUR_NS), 14));
    vault.remove_stored(&[body], &mut swept).await.unwrap();
    assert_eq!((swept.removed, swept.chunks_removed, swept.is_partial), (1, 2, false));
    let left: Vec<_> = vault.list().await.unwrap().iter().map(|name| name.placement.0[0]).collect();
    assert_eq!(left, [2]);
}

#[tokio::test]
async fn the_document_says_where_a_chunk_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap();
    let id = PlacementId(std::array::from_fn(|index| index as u8));
    vault.put_chunk(id, Timestamp(1), 0, Bytes::from_static(b"entangle")).await.unwrap();
    let file = files(&path).pop().unwrap();
    let place = format!("vault/{}", file.strip_prefix(&path).unwrap().display());
    assert!(
        include_str!("../../../../docs/internals/formats/vault.md").contains(&place),
        "docs/internals/formats/vault.md lacks {place}"
    );
}

#[tokio::test]
async fn a_body_that_is_named_goes_however_young_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let vault = Vault::local(folder.path().join("vault")).unwrap();
    let kept = place(&vault, 1, Timestamp(7), &[b"kept"]).await;
    let gone = place(&vault, 2, Timestamp(7), &[b"go", b"ne"]).await;
    for _ in 0..2 {
        vault.remove_bodies(&[gone.id].into()).await.unwrap();
        assert!(matches!(vault.get_chunk(&gone, 1).await, Err(VaultError::Missing(_))));
    }
    vault.get_chunk(&kept, 0).await.unwrap();
    assert_eq!(vault.list().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_vault_whose_disk_goes_away_takes_no_chunk_and_does_not_pass_for_empty() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vault");
    let vault = Vault::local(&path).unwrap().with_reserve(0);
    std::fs::rename(&path, folder.path().join("disk")).and_then(|()| std::fs::create_dir(&path)).unwrap();
    let put = vault.put_chunk(PlacementId([1; 16]), Timestamp(1), 0, vec![1].into()).await;
    assert!(put.unwrap_err().to_string().contains("mounted"));
    assert!(vault.list_prefix(1).await.unwrap_err().to_string().contains("mounted"));
    assert!(vault.remove(Vec::new()).await.is_err() && vault.check_in_service().await.is_err());
    assert!(vault.remove_bodies(&[PlacementId([1; 16])].into()).await.is_err());
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
}
