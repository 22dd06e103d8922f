//! Members find each other again after their peers or their addresses have changed.

use std::net::UdpSocket;

use crate::cluster::{change, founded, join, read_at};
use crate::support::Place;

#[tokio::test]
async fn a_member_returns_after_all_its_peers_were_replaced() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "before", "old").await.unwrap();
    let [second, away] = ["second", "away"].map(|name| {
        let node = join(&place, name, "data");
        change(&place, &first, &["add", name]);
        node
    });
    read_at(&place, &away, "before").await;
    let address = away.text("mesh").to_owned();
    away.stop();

    let fourth = join(&place, "fourth", "second");
    // The first node is the only one in its region.
    change(&place, &second, &["replace", "first", "fourth", "--force"]);
    read_at(&place, &fourth, "before").await;
    let fifth = join(&place, "fifth", "fourth");
    change(&place, &fourth, &["replace", "second", "fifth"]);
    read_at(&place, &fifth, "before").await;
    fifth.client_with(&place, "data-keys").put_object("photos", "after", "new").await.unwrap();
    drop((first, second));

    let away = place.serve(&["--data", "away", "--mesh", &address]);
    assert_eq!(read_at(&place, &away, "after").await, b"new");
}

#[tokio::test]
async fn an_edited_address_is_kept_until_the_peer_starts_there() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    read_at(&place, &second, "cat").await;
    let (old, socket) = (second.text("mesh").to_owned(), UdpSocket::bind("127.0.0.1:0").unwrap());
    second.stop();
    first.stop();

    // Only the first node is told where its peer has moved, so the link depends on that one file.
    let (new, record) = (socket.local_addr().unwrap().to_string(), place.path("data-keys/cluster.toml"));
    std::fs::write(&record, std::fs::read_to_string(&record).unwrap().replace(&old, &new)).unwrap();
    let _first = place.serve(&["--mesh", "127.0.0.1:0"]);
    // The node reads its replicated directory, which has the old address, once a second.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert!(std::fs::read_to_string(&record).unwrap().contains(&new));
    drop(socket);
    let second = place.serve(&["--data", "second", "--mesh", &new]);
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat");
}
