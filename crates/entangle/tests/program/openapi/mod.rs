//! `docs/openapi.json` against the real native API. A difference in either direction fails a test.
//!
//! `routes` finds the operations that a node routes, `tour` validates real requests and responses, and `sources` covers the fields,
//! values, parameters and error codes that no tour reaches.

mod description;
mod routes;
mod schema;
mod sources;
mod tour;

use std::collections::BTreeSet;
use std::time::Duration;

use client::Request;
use http::Method;
use testkit::kms::KeyServer;
use testkit::ports::free_address;

use crate::cluster::{founded, join};
use crate::support::{Place, Serving};
use description::Description;
use tour::{Tour, steps};

/// The operations that succeed only after a restore, or with the key exchange of a backup. The tours see them refuse a request.
const ONLY_REFUSED: [&str; 3] = ["adoptCopy", "readBackup", "skipGroup"];

#[tokio::test]
async fn two_members_respond_as_described() {
    let (place, service) = (Place::new(), KeyServer::start());
    let environment = service.environment();
    let environment: Vec<_> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let first = Serving::start(&place, &["--bootstrap", "--name", "first", "--mesh", &free_address()], &environment);
    let _second = join(&place, "second", "data");
    let client = first.client();
    client.create_bucket("photos").await.unwrap();
    client.create_bucket("imported").await.unwrap();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.send_ok(Request::new(Method::PUT, "/imported").query("versioning", "").body(versioning)).await.unwrap();
    client.put_object("photos", "hot", "read all the time").await.unwrap();
    client.create_bucket("copied").await.unwrap();
    let (_other, store) = crate::replication::store(&place).await;
    let add = format!("replication add s3://copied {}/photos --name copy --store-credentials store", store.endpoint());
    crate::scrub::succeeds(&place, &first, &add);

    let mut tour = Tour::start(&first).await;
    let recovery = place.run(&["seal", "recovery-key", "recovery.key"]).succeeded().unwrap();
    tour.set("recovery", recovery.out.trim());
    // Nothing reads from it: the tour only stores its address.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    tour.set("url", &format!("http://{}", listener.local_addr().unwrap()));
    for name in ["disk", "vault"] {
        std::fs::create_dir(place.path(name)).unwrap();
        tour.set(name, place.path(name).to_str().unwrap());
    }
    // The autopilot explains only key ranges with recent requests.
    let reads = async {
        loop {
            let _ = client.read_object("photos", "hot", 100).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = Box::pin(tour.follow("members.txt")) => {}
        () = reads => {}
    }
    tour.finish();
}

#[tokio::test]
async fn two_groups_respond_as_described() {
    let place = Place::new();
    let root = founded(&place);
    root.client().create_bucket("photos").await.unwrap();
    root.client().put_object("photos", "cat", vec![7; 300_000]).await.unwrap();

    let mut tour = Tour::start(&root).await;
    Box::pin(tour.follow("new-group.txt")).await;
    let arguments = ["--data", "east", "--name", "east-1", "--region", "east", "--mesh", &free_address()];
    let _east = Serving::start(&place, &arguments, &[("ENTANGLE_JOIN", tour.get("token"))]);
    Box::pin(tour.follow("groups.txt")).await;
    tour.finish();
}

#[test]
fn the_tours_have_a_success_of_every_operation() {
    let description = Description::load();
    let (mut succeeded, mut refused) = (BTreeSet::new(), BTreeSet::new());
    for step in ["members.txt", "new-group.txt", "groups.txt"].into_iter().flat_map(steps) {
        let id = description.find(&step.method, &step.target).id();
        let ids = if step.status < 400 { &mut succeeded } else { &mut refused };
        ids.insert(id);
    }
    let ids = description.operations().into_iter().map(|operation| operation.id());
    let missing: BTreeSet<&str> = ids.filter(|id| !succeeded.contains(id)).collect();
    assert_eq!(missing, BTreeSet::from(ONLY_REFUSED), "add a step to a tour for each new operation");
    assert!(missing.is_subset(&refused), "{missing:?}");
}
