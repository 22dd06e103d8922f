//! Data-only gateway tokens, join tokens for one node, and strict mode.

use client::Request;
use gateway::{Gateway, GatewayConfig};
use http::{HeaderName, HeaderValue, Method};
use serde_json::json;
use server::gateways::MemberPool;
use testkit::wait::eventually;

use super::Groups;
use crate::cluster::refused;
use crate::gateways::code;
use crate::support::client;

/// Starts a gateway that claims the right to administer, which `entangle gateway` refuses to do with a data-only token.
async fn claiming_gateway(token: &str) -> String {
    let config = GatewayConfig {
        s3: ([127, 0, 0, 1], 0).into(),
        admin: None,
        admin_tls: None,
        tls: None,
        trusted_proxies: gateway::TrustedProxies::default(),
        requests_max: 8,
        allows_administration: true,
        accesses_vaults: false,
        vault_credentials: None,
        transfer_memory_len: 0,
    };
    let (gateway, pool) = (Gateway::bind(config).await.unwrap(), MemberPool::new(token.parse().unwrap()));
    let endpoint = format!("http://{}", gateway.addresses().0);
    tokio::spawn(gateway.run(pool.clone(), Box::pin(std::future::pending())));
    tokio::spawn(async move { pool.run().await });
    endpoint
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_only_token_and_strict_mode_hold_in_every_group() {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.client("root-1").create_bucket("photos").await.unwrap();
    for (flags, scope) in [(&["--data-only"][..], "is data-only"), (&[], "allows administration")] {
        let issued =
            cluster.place.run(&[&["--json", "cluster", "token", "--data", "eu-1", "--gateway"], flags].concat()).json();
        let token = issued["token"].as_str().unwrap();
        let through = client(&claiming_gateway(token).await, Some(cluster.credentials()));
        eventually(async || through.put_object("photos", "key", "x").await).await;
        // The gateway's own group serves the first request, and forwards the second to the root.
        let results = [through.members().await.map(drop), through.access_keys().await.map(drop)];
        if flags.is_empty() {
            assert!(results.iter().all(Result::is_ok), "{results:?}");
        } else {
            assert_eq!(results.map(code), ["AccessDenied"; 2]);
            assert_eq!(cluster.place.run(&["gateway", "--allow-admin", "--join", token]).code, 2);
        }
        let line = format!(" with the token {}, which {scope}", issued["id"].as_str().unwrap());
        let status = cluster.run("eu-1", &["status"]);
        assert!(status.out.contains(&line), "{status:?}");
    }

    // Not even the parameters of a listener send an STS request on to a group, which would not know the gateway's token.
    let request = Request::new(Method::GET, "/")
        .query("Action", "Unknown")
        .query("events", "s3:ObjectCreated:*")
        .header(HeaderName::from_static("x-entangle-group"), HeaderValue::from_static("absent"));
    let body = cluster.client("root-1").send(request).await.unwrap().bytes(4096).await.unwrap();
    assert!(String::from_utf8_lossy(&body).contains("InvalidAction"), "{body:?}");

    let implied = cluster.run("eu-1", &["keys", "add", "before"]);
    assert!(implied.code == 0 && implied.err.contains("this key is an administrator"), "{implied:?}");
    cluster.json("eu-1", &["cluster", "strict", "on", "--group", "eu"]);
    for node in ["root-1", "eu-1"] {
        assert_eq!(cluster.json(node, &["cluster", "strict"])["strict"], true);
        for group in [&[][..], &["--group", "eu"], &["--group", "root"]] {
            let ended = cluster.run(node, &[&["keys", "add", "implied"], group].concat());
            assert!(ended.code == 1 && ended.err.contains("--admin"), "{ended:?}");
        }
    }
    for arguments in [&["keys", "add", "before"][..], &["keys", "add", "stated", "--admin"]] {
        let ended = cluster.run("eu-1", arguments);
        assert!(ended.code == 0 && !ended.err.contains("administrator"), "{ended:?}");
    }
    cluster.json("root-1", &["cluster", "strict", "off"]);
    cluster.json("eu-1", &["keys", "add", "implied", "--if-absent"]);
    cluster.json("eu-1", &["cluster", "rotate-keys", "--group", "eu"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_reports_the_suspended_backups_whatever_group_it_names() {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    let to = cluster.place.path("repository");
    cluster.json("root-1", &["backup", "schedule", "set", "--to", to.to_str().unwrap(), "--every", "1d"]);
    assert_eq!(cluster.json("eu-1", &["cluster", "rotate-keys", "--group", "eu"])["backups_suspended"], true);
    assert!(cluster.json("eu-1", &["backup", "schedule", "show", "--group", "eu"])["suspended"].is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bound_token_admits_only_its_node() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    cluster.declare_group("eu", 1);
    assert_eq!(cluster.place.run(&["cluster", "fingerprint", "--data", "root-1"]).code, 1);
    assert_eq!(cluster.place.run(&["cluster", "fingerprint", "--data", "other"]).code, 0);
    for (group, name) in [("eu", "eu-1"), ("root", "root-2")] {
        let [fingerprint, repeated] =
            [(); 2].map(|()| cluster.place.run(&["cluster", "fingerprint", "--data", name]).out);
        assert_eq!(fingerprint, repeated);
        let issued = cluster.json("root-1", &["group", "token", group, "--valid", "1h", "--for", &fingerprint]);
        assert!(issued["expires_s"].as_u64().unwrap() <= mesh::links::Clock::system().now_s() + 3600);
        let token = issued["token"].as_str().unwrap();
        for directory in ["other", "empty"] {
            let ended = refused(&cluster.place, directory, token);
            assert!(ended.code == 1 && ended.err.contains(fingerprint.trim()), "{ended:?}");
        }
        cluster.join(group, token);
        cluster.ready(name).await;
        assert!(!cluster.place.path(&format!("{name}-keys/join.key")).exists());
    }
    for request in [json!({ "data_only": true }), json!({ "fingerprint": "00" }), json!({ "days": 1, "valid_s": 1 })] {
        assert_eq!(code(cluster.client("root-1").issue_token(&request).await), "InvalidRequest");
    }
}
