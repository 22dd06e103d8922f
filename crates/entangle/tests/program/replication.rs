//! `entangle replication`, and copies across a gap in the ledger and after an import.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use client::List;
use serde_json::{Value, json};
use testkit::wait::blocking;

use crate::ledger_loss::{SMALL_SEGMENTS, archive, segments};
use crate::scrub::{run, succeeds};
use crate::support::{Place, Serving};

/// A second cluster with the bucket `photos`. Its key is in the file `store` of `place`.
pub(crate) async fn store(place: &Place) -> (Place, Serving) {
    let other = Place::new();
    let store = other.serve(&[]);
    store.client().create_bucket("photos").await.unwrap();
    let key = store.credentials();
    let text = format!(
        "\u{feff}[old]\r\naws_access_key_id={}\r\naws_secret_access_key={}\r\n",
        key.access_key(),
        key.secret_key()
    );
    fs::write(place.path("store"), text).unwrap();
    fs::set_permissions(place.path("store"), fs::Permissions::from_mode(0o600)).unwrap();
    (other, store)
}

fn add(store: &Serving, flags: &str) -> String {
    format!("replication add s3://photos {}/photos --store-credentials store{flags}", store.endpoint())
}

fn await_copy(place: &Place, node: &Serving, holds: impl Fn(&Value) -> bool) -> Value {
    let status =
        || run(place, node, "--json replication status").provided(|it| it.code == 0 && holds(&it.json()["copies"][0]));
    blocking(status).json()["copies"][0].clone()
}

fn is_idle(copy: &Value) -> bool {
    copy["lag_known"] == true && copy["lag_ms"] == 0
}

async fn keys(node: &Serving) -> Vec<String> {
    node.client().list(&List::objects("photos")).await.unwrap().entries.into_iter().map(|entry| entry.key).collect()
}

#[tokio::test]
async fn one_command_starts_a_copy_and_one_checks_it() {
    let place = Place::new();
    let (node, (_other, store)) = (place.serve(&[]), store(&place).await);
    assert_eq!(run(&place, &node, &add(&store, "")).code, 4);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", "x").await.unwrap();
    let misspelt = run(&place, &node, &add(&store, "").replace("/photos --", "/fotos --"));
    assert!(misspelt.code == 1 && misspelt.err.contains("NoSuchBucket"), "{misspelt:?}");
    assert_eq!(run(&place, &node, "replication check photos").code, 4);

    assert!(succeeds(&place, &node, &add(&store, "")).out.contains("Deletions are not passed on"));
    assert_eq!(run(&place, &node, &add(&store, "")).code, 2);
    assert_eq!(await_copy(&place, &node, is_idle)["objects"], 1);
    let elsewhere =
        add(&store, " --replace").replace("/photos --", "/public --").replace("s3://photos", "s3://photos/public/");
    let elsewhere = run(&place, &node, &elsewhere);
    assert!(elsewhere.code == 2 && elsewhere.err.contains("select other objects"), "{elsewhere:?}");
    for (command, text) in
        [("status", "up to date"), ("target list", "arn:aws:s3:::photos"), ("target test photos", "written")]
    {
        assert!(succeeds(&place, &node, command).out.contains(text), "{command}");
    }
    assert_eq!(succeeds(&place, &node, "--json replication check photos --download").json()["copies"][0]["equal"], 1);
    store.client().put_object("photos", "cat", "y").await.unwrap();
    let differs = run(&place, &node, "replication check s3://photos");
    assert!(differs.code == 3 && differs.out.contains("cat: its bytes differ"), "{differs:?}");
    assert_eq!(run(&place, &node, "replication resync photos --overwrite").code, 2);
    succeeds(&place, &node, "replication resync photos --overwrite --yes");
    await_copy(&place, &node, is_idle);
    assert_eq!(store.client().read_object("photos", "cat", 10).await.unwrap(), "x");

    let secret = store.credentials().secret_key().to_owned();
    store.stop();
    node.client().put_object("photos", "dog", "x").await.unwrap();
    await_copy(&place, &node, |copy| copy["trouble"].is_string() && copy["lag_ms"].as_u64() > Some(0));
    assert_eq!(run(&place, &node, "replication check photos").code, 5);
    assert!(
        succeeds(&place, &node, "erase --no-wait s3://photos/cat").out.contains("target photos may hold the object")
    );
    assert!(succeeds(&place, &node, "replication remove photos").out.contains("may lack some changes"));
    succeeds(&place, &node, "target remove photos");
    assert!(!node.log().contains(&secret) && testkit::disk::find(&place.path("data"), &[&secret]).is_empty());
}

#[tokio::test]
async fn after_a_gap_in_the_ledger_both_sides_are_compared() {
    let place = Place::new();
    let (node, (other, store)) = (place.serve(&SMALL_SEGMENTS), store(&place).await);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "deleted", "x").await.unwrap();
    succeeds(&place, &node, &add(&store, " --deletions"));
    await_copy(&place, &node, is_idle);
    let address = store.endpoint().trim_start_matches("http://").to_owned();
    store.stop();
    node.client().delete_object("photos", "deleted").await.unwrap();
    node.client().put_object("photos", "added", "x").await.unwrap();
    archive(&place, &node, &node, 256).await;
    node.stop();
    segments(&place, "data").into_iter().for_each(|path| fs::remove_file(path).unwrap());

    let (node, store) = (place.serve(&SMALL_SEGMENTS), other.serve(&["--s3", &address]));
    assert_eq!(await_copy(&place, &node, is_idle)["held"], 0);
    assert_eq!(keys(&store).await, keys(&node).await);
    assert!(node.log().contains("comparing both sides"), "{}", node.log());
}

#[tokio::test]
async fn what_an_import_brought_is_not_sent_back() {
    let place = Place::new();
    let (node, (_other, store)) = (place.serve(&[]), store(&place).await);
    for key in ["changed-here", "changed-there", "same"] {
        store.client().put_object("photos", key, "old").await.unwrap();
    }
    succeeds(&place, &node, &format!("import {} --source-credentials store", store.endpoint()));
    store.client().put_object("photos", "changed-there", "new").await.unwrap();
    succeeds(&place, &node, &add(&store, ""));
    node.client().put_object("photos", "changed-here", "new").await.unwrap();
    let copy = await_copy(&place, &node, |copy| is_idle(copy) && copy["objects"] != 0);
    assert_eq!(
        (&copy["objects"], &copy["held"], &copy["problems"][0]["key"]),
        (&json!(1), &json!(1), &json!("changed-there"))
    );
    for key in ["changed-here", "changed-there"] {
        assert_eq!(store.client().read_object("photos", key, 10).await.unwrap(), "new");
    }
}
