//! Listings of a directory vault.

use std::fs;

use futures::TryStreamExt as _;
use store::external::{Listing, Location, PieceName, Settings, Shape};
use types::Timestamp;
use types::object::PlacementId;

#[tokio::test]
async fn a_listing_of_several_pages_is_complete_and_a_lost_directory_is_not_empty() {
    let root = tempfile::tempdir().unwrap();
    let location = Location::parse(root.path().to_str().unwrap(), None).unwrap();
    let vault = location.connect("cluster", &Settings::default()).unwrap();
    let list = async |what| vault.list(what).try_collect::<Vec<_>>().await;
    assert_eq!(list(Listing::All).await.unwrap(), []);

    let placement = PlacementId([7; 16]);
    let name = |index| PieceName { placement, placed_at: Timestamp(1), index, shape: Shape::COPY };
    let expected: Vec<_> = (0..2100).map(|index| (name(index), (index % 3 > 0).then_some(5))).collect();
    for (name, len) in &expected {
        let file = root.path().join(format!("cluster/{name}{}", if len.is_some() { "" } else { "#1" }));
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "piece").unwrap();
    }
    vault.delete(&[name(0), name(1)]).await.unwrap();
    for what in [Listing::All, Listing::Prefix(7), Listing::Body(placement)] {
        let mut listed = list(what).await.unwrap();
        listed.sort_unstable();
        assert_eq!(listed, expected[2..], "{what:?}");
    }
    assert_eq!(list(Listing::Prefix(8)).await.unwrap(), []);
    root.close().unwrap();
    assert!(list(Listing::All).await.is_err());
}
