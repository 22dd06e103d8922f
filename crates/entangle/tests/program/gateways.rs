//! Stateless gateways, one command per node, and the maintenance permit.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{Client, Error};
use serde_json::json;
use testkit::ports::free_address;
use testkit::wait::{eventually, until};

use crate::support::{Place, Serving};

pub(crate) fn token(place: &Place, role: &str, file: &str) -> String {
    let made = place.run(&["--json", "cluster", "token", "--data", "data", role]).json();
    std::fs::write(place.path(file), made["token"].as_str().unwrap()).unwrap();
    made["id"].as_str().unwrap().to_owned()
}

/// Three members, each started with one command.
pub(crate) async fn cluster(place: &Place) -> Vec<Serving> {
    let mut nodes =
        vec![place.serve(&["--bootstrap", "--name", "n1", "--mesh", &free_address(), "--bucket", "photos"])];
    assert!(nodes[0].client().has_bucket("photos").await.unwrap());
    for name in ["n2", "n3"] {
        token(place, "--member", "token");
        let node = place.serve(&["--data", name, "--name", name, "--join", "@token", "--mesh", &free_address()]);
        let client = node.client_with(place, "data-keys");
        eventually(async || client.current_members().await).await;
        nodes.push(node);
    }
    nodes
}

pub(crate) fn gateway(place: &Place, flags: &[&str]) -> (Serving, Client) {
    let mut command =
        place.command(&["--json", "gateway", "--join", "@pass", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    command.args(flags);
    let gateway = Serving::spawn(command, place.path("gateway.log"));
    let client = gateway.client_with(place, "data-keys");
    (gateway, client)
}

pub(crate) fn raw(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

pub(crate) fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    match result {
        Err(Error::Refused(refused)) => refused.code,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_serves_fails_over_and_can_be_revoked() {
    let place = Place::new();
    let mut nodes = cluster(&place).await;
    let id = token(&place, "--gateway", "pass");
    let (running, client) = gateway(&place, &[]);
    let large: Vec<u8> = (0..5_000_000_u32).map(|at| (at % 251) as u8).collect();
    for body in [&b""[..], b"small", &large] {
        assert!(!client.put_object("photos", "a b+c", body.to_vec()).await.unwrap().receipt.is_empty());
        assert!(client.read_object("photos", "a b+c", large.len()).await.unwrap() == body);
    }
    assert_eq!(code(client.put_object("missing", "key", large).await), "NoSuchBucket");
    // A refused upload is answered without `100 Continue`.
    let head = "PUT /photos/key HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    assert!(raw(running.text("s3"), head).starts_with("HTTP/1.1 403"));
    assert_eq!(code(client.access_keys().await), "AccessDenied");
    let (permitted, administrator) = gateway(&place, &["--allow-admin"]);
    assert_eq!(administrator.members().await.unwrap()["nodes"].as_array().unwrap().len(), 3);
    permitted.stop();
    let metrics = raw(running.text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
    assert!(metrics.contains("\nentangle_gateway_requests_in_flight "), "{metrics}");

    // A gateway token admits no node, and a join token no gateway.
    assert_eq!(place.run(&["serve", "--data", "other", "--join", "@pass"]).code, 2);
    assert_eq!(place.run(&["gateway", "--join", "@token"]).code, 2);

    // Reads sent to the dead member are retried by the gateway. Writes are not, so they start once it has noticed.
    nodes.remove(0).kill();
    let survivor = nodes[0].client_with(&place, "data-keys");
    eventually(async || survivor.put_object("photos", "after", "kill").await).await;
    for _ in 0..6 {
        assert_eq!(client.read_object("photos", "after", 10).await.unwrap(), "kill");
    }
    eventually(async || client.put_object("photos", "after", "failover").await).await;

    let revoked = place.run(&["cluster", "revoke", &id, "--keys", "data-keys", "--endpoint", nodes[0].endpoint()]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    assert_eq!(running.ended(), 1);
    assert!(std::fs::read_to_string(place.path("gateway.log")).is_ok_and(|log| !log.contains("entangle_join_")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_shuts_down_fails_no_request_through_a_gateway() {
    let place = Place::new();
    let mut nodes = cluster(&place).await;
    token(&place, "--gateway", "pass");
    let (running, client) = gateway(&place, &[]);
    let status = || raw(running.text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
    until(async || status().contains("\nentangle_gateway_members_ready 3")).await;
    let (client, has_stopped) = (Arc::new(client), Arc::new(AtomicBool::new(false)));
    let mut writers = tokio::task::JoinSet::new();
    // The long bodies travel on streams of their own.
    for (writer, len) in [100, 100, 100, 200_000].into_iter().enumerate() {
        let (client, has_stopped, key) = (Arc::clone(&client), Arc::clone(&has_stopped), format!("writer-{writer}"));
        writers.spawn(async move {
            for round in (0..=u8::MAX).cycle() {
                let is_last = has_stopped.load(Ordering::Relaxed);
                client.put_object("photos", &key, vec![round; len]).await.unwrap();
                assert!(client.read_object("photos", &key, len).await.unwrap() == vec![round; len]);
                if is_last {
                    break;
                }
            }
        });
    }
    eventually(async || client.read_object("photos", "writer-3", 200_000).await).await;
    tokio::task::block_in_place(|| nodes.remove(1).stop());
    has_stopped.store(true, Ordering::Relaxed);
    writers.join_all().await;
    assert!(!status().contains("\nentangle_gateway_batched_requests_total 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_at_a_time_holds_the_maintenance_permit() {
    let place = Place::new();
    let mut nodes = cluster(&place).await;
    let [first, second] = [0, 1].map(|at| nodes[at].client_with(&place, "data-keys"));
    let (begin_2, begin_3) = (json!({ "begin": "n2" }), json!({ "begin": "n3" }));
    assert_eq!(eventually(async || first.maintain(&begin_3).await).await["maintenance"], 3);
    assert_eq!(code(second.maintain(&begin_2).await), "OperationRefused");
    assert_eq!(second.maintain(&json!({ "end": "n2" })).await.unwrap()["maintenance"], 3);
    assert!(second.maintain(&json!({ "end": "n3" })).await.unwrap()["maintenance"].is_null());

    eventually(async || first.maintain(&begin_3).await).await;
    assert_eq!(code(first.change_members(&json!({ "remove": "n2" })).await), "MembersNotChanged");
    first.change_members(&json!({ "remove": "n3" })).await.unwrap();
    assert_eq!(nodes.remove(2).ended(), 0);
    let members = eventually(async || first.maintain(&begin_2).await).await;
    assert_eq!((&members["maintenance"], &members["nodes"][2]["departed"]), (&json!(2), &json!(true)));

    // A removal takes the permit itself, and the permit ends with the member.
    first.maintain(&json!({ "end": "n2" })).await.unwrap();
    let members = first.change_members(&json!({ "remove": "n2" })).await.unwrap();
    assert!(members["maintenance"].is_null() && members["members"] == json!([1]), "{members}");
}

#[test]
fn a_node_that_must_not_stand_alone_exits_on_empty_directories() {
    let ended = Place::new().run(&["serve", "--standalone=false", "--s3", "127.0.0.1:0", "--admin", "off"]);
    assert!(ended.code == 4 && ended.err.contains("belongs to no cluster"), "{ended:?}");
}
