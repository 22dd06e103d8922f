//! Which group a request needs.

use frontend::routing::native::by_route;
use frontend::routing::need::{Need, of_bucket};
use http::Method;
use s3wire::groups::{Addressed, is_root_write};
use s3wire::host::Domains;
use s3wire::request::Query;
use types::{CommandId, GroupId, OrderKey};

#[test]
fn routes_go_to_the_root_to_an_owner_or_nowhere() {
    let id = CommandId { replica: GroupId(3).first_replica(), ..CommandId::default() };
    let proof = format!("proof/{}", OrderKey { id, ..OrderKey::default() }.to_hex());
    let object = || Need::Object("bkt".to_owned(), "a b".to_owned());
    for (method, target, expected) in [
        (Method::GET, "status", Need::Here),
        (Method::GET, "groups", Need::Here),
        (Method::POST, "groups/eu/resync", Need::Root),
        (Method::DELETE, "keys/app", Need::Root),
        (Method::POST, "tokens", Need::Here),
        (Method::DELETE, "tokens/1", Need::Root),
        (Method::GET, proof.as_str(), Need::Named { group: GroupId(3), bucket: None }),
        (Method::GET, "receipt/bkt/a%20b", object()),
        (Method::GET, "receipt/bkt?key=a+b", object()),
        (Method::GET, "outcome?bucket=bkt&key=a+b&id=1", object()),
        (Method::POST, "snapshots/bkt/diff", Need::Bucket("bkt".to_owned())),
        (Method::GET, "watch?bucket=other&bucket=bkt", Need::Bucket("bkt".to_owned())),
        (Method::GET, "imports/-", Need::Root),
        (Method::GET, "log", Need::Here),
    ] {
        let uri: http::Uri = format!("/{target}").parse().unwrap();
        assert_eq!(by_route(&method, &uri.path()[1..], &Query::of(&uri)).need, expected, "{method} {target}");
    }
}

#[test]
fn the_root_serves_its_writes_whatever_group_they_name() {
    for route in
        ["keys", "keys/app/secret", "roles/ci", "rotation", "quotas/bkt", "moves/bkt", "groups/eu/drain", "kms-keys/k"]
    {
        assert!(is_root_write(&Method::POST, route) && !is_root_write(&Method::GET, route), "{route}");
        assert_eq!(by_route(&Method::POST, route, &Query::default()).need, Need::Root, "{route}");
    }
    for route in ["groups/2/purge", "groups/2/adopt", "targets", "members", "tokens", "access-check"] {
        assert!(!is_root_write(&Method::POST, route), "{route}");
    }
}

#[test]
fn the_root_changes_buckets_and_their_groups_list_them() {
    let [settings, bucket] = [Need::Settings, Need::Bucket].map(|need| need("bkt".to_owned()));
    for (method, target, expected) in [
        ("PUT", "/bkt", &Need::Root),
        ("PUT", "/bkt?policy", &Need::Root),
        ("DELETE", "/bkt/", &Need::Root),
        ("HEAD", "/bkt", &settings),
        ("GET", "/bkt?location", &settings),
        ("OPTIONS", "/bkt", &settings),
        ("OPTIONS", "/bkt/key", &Need::Object("bkt".to_owned(), "key".to_owned())),
        ("HEAD", "/bkt--v1-s3alias", &bucket),
        ("GET", "/bkt", &bucket),
        ("GET", "/bkt?versions&acl", &bucket),
        ("POST", "/bkt?delete", &bucket),
    ] {
        let head = http::Request::builder().method(method).uri(target).body(()).unwrap().into_parts().0;
        let addressed = Addressed::of(&head, &Domains::new(&[]).unwrap()).unwrap();
        assert_eq!(of_bucket(&head, addressed, &Query::of(&head.uri)).need, *expected, "{method} {target}");
    }
}
