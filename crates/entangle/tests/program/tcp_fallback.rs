//! A cluster and its gateway on a network that blocks UDP.

use client::Request;
use http::Method;
use mesh::links::emulate::{Path, Sea};
use testkit::ports::free_address;
use testkit::wait::until;

use crate::support::{Place, Serving, client};

/// The emulator's number for everybody who dials a node.
const DIALLER: u32 = 0;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_forms_and_serves_a_gateway_without_udp_and_returns_to_it() {
    let (place, sea) = (Place::new(), Sea::new(1));
    let token = |role: &str, file: &str| {
        let made = place.run(&["--json", "cluster", "token", "--data", "data", role]).json();
        std::fs::write(place.path(file), made["token"].as_str().unwrap()).unwrap();
    };
    let mut nodes = Vec::new();
    for (number, name) in [(1, "n1"), (2, "n2"), (3, "n3")] {
        sea.set(DIALLER, number, Path { udp_len_max: Some(0), ..Path::default() });
        let listen = free_address();
        let advertised = sea.shared_route(DIALLER, number, listen.parse().unwrap()).await.unwrap().to_string();
        let common = ["--name", name, "--mesh", &listen, "--mesh-advertise", &advertised];
        let node = if number == 1 {
            place.serve(&[&common[..], &["--bootstrap", "--bucket", "photos"]].concat())
        } else {
            token("--member", "token");
            place.serve(&[&common[..], &["--data", name, "--join", "@token"]].concat())
        };
        let member = node.client_with(&place, "data-keys");
        until(async || member.current_members().await.is_ok()).await;
        nodes.push(node);
    }
    token("--gateway", "pass");
    let command =
        place.command(&["--json", "gateway", "--join", "@pass", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    let gateway = Serving::spawn(command, place.path("gateway.log"));
    let (through_gateway, body) = (gateway.client_with(&place, "data-keys"), vec![7; 2_000_000]);
    let stores = async |key: &str| {
        through_gateway.put_object("photos", key, body.clone()).await.is_ok()
            && through_gateway.read_object("photos", key, body.len()).await.is_ok_and(|read| read == body)
    };
    until(async || stores("tcp").await).await;
    assert!(gateway.log().contains("the gateway uses TCP"), "{}", gateway.log());

    let explain = || {
        place.run(&["--json", "mesh", "explain", "n2", "n3", "--endpoint", nodes[0].endpoint(), "--keys", "data-keys"])
    };
    let shows = |transport: &str, fault: Option<&str>| {
        let shown = explain();
        shown.code == 0 && shown.json()["transport"] == transport && shown.json()["udp_fault"].as_str() == fault
    };
    until(async || shows("tcp", Some("blocked"))).await;
    let admin = client(&format!("http://{}", nodes[0].text("admin")), None);
    until(async || {
        let metrics = admin.send_ok(Request::new(Method::GET, "/metrics")).await.unwrap().bytes(1 << 20).await.unwrap();
        let lines = [r#"link_tcp{peer="n2",replica="2"} 1"#, r#"udp_fault{peer="n2",replica="2",fault="blocked"} 1"#];
        lines.iter().all(|line| String::from_utf8_lossy(&metrics).contains(line))
    })
    .await;

    (1..=3).for_each(|number| sea.set(DIALLER, number, Path::default()));
    until(async || shows("udp", None)).await;
    until(async || gateway.log().contains("changed the transport to a member")).await;
    until(async || stores("udp").await).await;
}
