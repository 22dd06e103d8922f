//! `entangle cluster rotate-keys`

use client::{Client, Credentials, Request};
use http::{HeaderName, HeaderValue, Method};

use crate::cluster::{change, founded, join, read_at, refused, token_of};
use crate::gateways::code;
use crate::replace::{Load, ready};
use crate::support::{Place, Serving, client};

async fn put_encrypted(client: &Client, key: &str, body: Vec<u8>) {
    let request = Request::new(Method::PUT, format!("/photos/{key}"))
        .header(HeaderName::from_static("x-amz-server-side-encryption"), HeaderValue::from_static("AES256"));
    client.send_ok(request.body(body)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_removed_node_admit_nobody_after_a_rotation() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    put_encrypted(&first.client(), "before", vec![1; 300_000]).await;
    let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    ready(&place, &second).await;
    ready(&place, &third).await;
    change(&place, &first, &["remove", "third"]);
    assert_eq!(third.ended(), 0);
    let (older, removed) = (token_of(&place, "data"), token_of(&place, "third"));

    let mesh_keys =
        || ["data-keys", "second-keys"].map(|keys| std::fs::read(place.path(keys).join("mesh.key")).unwrap());
    let old_mesh_keys = mesh_keys();

    let load = Load::begin(vec![first.client(), second.client_with(&place, "data-keys")]);
    let rotated = place.run(&["cluster", "rotate-keys", "--endpoint", second.endpoint(), "--keys", "data-keys"]);
    assert_eq!(rotated.code, 0, "{rotated:?}\n{}\n{}", first.log(), second.log());
    put_encrypted(&first.client(), "after", vec![2; 100]).await;
    assert!(load.end().await > 0);
    assert!(mesh_keys().iter().all(|key| !old_mesh_keys.contains(key)));

    for (folder, token) in [("with-older", older), ("with-removed", removed)] {
        let ended = refused(&place, folder, &token);
        assert_ne!(ended.code, 0, "{folder}: {ended:?}");
    }
    let fourth = join(&place, "fourth", "second");
    change(&place, &first, &["add", "fourth"]);
    ready(&place, &fourth).await;
    second.stop();
    let second = Serving::start(&place, &["--data", "second"], &[]);
    for node in [&first, &second, &fourth] {
        assert_eq!(read_at(&place, node, "before").await, vec![1; 300_000]);
        assert_eq!(read_at(&place, node, "after").await, vec![2; 100]);
    }
}

#[tokio::test]
#[ignore = "slow: a backup, two rotations and a restore"]
async fn a_backup_from_before_a_rotation_is_restored_with_the_rotated_keys() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("photos").await.unwrap();
    put_encrypted(&serving.client(), "before", vec![1; 100]).await;
    serving.stop();
    assert_eq!(place.run(&["backup", "--data", "data", "--to", "copy"]).code, 0);

    let serving = place.serve(&[]);
    let run = |arguments: &[&str]| {
        let ran =
            place.run(&[arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys", "--json"]].concat());
        assert_eq!(ran.code, 0, "{ran:?}\n{}", serving.log());
        ran.json()
    };
    let made = run(&["keys", "add", "app"]);
    let app = client(serving.endpoint(), Some(Credentials::new("app", made["secret_key"].as_str().unwrap())));
    run(&["cluster", "rotate-keys"]);
    assert_eq!(app.read_object("photos", "before", 100).await.unwrap(), vec![1; 100]);
    run(&["cluster", "rotate-keys", "--access-keys"]);
    assert_eq!(code(app.put_object("photos", "late", "x").await), "SignatureDoesNotMatch");
    serving.stop();

    let restored = place.run(&["restore", "--from", "copy", "--data", "restored", "--keys", "data-keys"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    let serving = Serving::start(&place, &["--data", "restored", "--keys", "data-keys"], &[]);
    assert_eq!(read_at(&place, &serving, "before").await, vec![1; 100]);
}
