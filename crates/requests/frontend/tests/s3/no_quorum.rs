//! A member that has lost its quorum gives no request the status 500.

use futures::future::join_all;
use serde_json::json;

use crate::client::{Client, Request};
use crate::matrix::{ROWS, send};
use crate::principals::{allow, assume, native, put_role, session};

const LARGE_OBJECTS: usize = 4;

fn large() -> Vec<u8> {
    vec![7; 300_000]
}

/// Requests that the table of operations lacks, or has only with a body that is refused early.
fn further_requests(client: &Client, upload: &str) -> Vec<(String, Request)> {
    let part = format!("/bkt/parts?partNumber=1&uploadId={upload}");
    let mut requests = vec![
        ("large PUT".to_owned(), client.put("/bkt/new").body(large())),
        ("large native PUT".to_owned(), client.put("/_entangle/v1/o/bkt/new").body(large())),
        ("large part".to_owned(), client.put(&part).body(large())),
        ("copied part".to_owned(), client.put(&part).header("x-amz-copy-source", "/bkt/large-0")),
        ("large copy".to_owned(), client.put("/bkt/new").header("x-amz-copy-source", "/bkt/large-0")),
        ("AssumeRole".to_owned(), assume(client, "writer", &[])),
    ];
    for number in 0..LARGE_OBJECTS {
        let read = client.get(&format!("/bkt/large-{number}")).header("x-entangle-read", "stale");
        requests.push((format!("stale read {number}"), read));
    }
    for (method, route, body) in [
        ("POST", "members", json!({ "remove": "1" })),
        ("POST", "members", json!({ "add": "4" })),
        ("POST", "tokens", json!({ "role": "member" })),
        ("POST", "autopilot", json!({ "mode": "optimizer" })),
        ("POST", "zones", json!({ "zone": "bkt/", "leases": "everyone", "home": null })),
        ("POST", "keys", json!({ "access_key": "added", "rights": allow("read:s3://bkt") })),
        ("PUT", "roles/added", json!({ "rights": allow("read:s3://bkt") })),
        ("POST", "scrub", json!({})),
    ] {
        requests.push((format!("{method} {route} {body}"), native(client, method, route, &body)));
    }
    requests
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_gets_an_internal_error_from_a_member_without_a_quorum() {
    let (mut group, mut servers) = crate::group::start().await;
    let last = servers.pop().unwrap();
    let (first, admin) = (servers[0].client(), last.client());
    first.put("/bkt").send().await.expect_status(200);
    first.put("/bkt/in/k").body("x").send().await.expect_status(200);
    for number in 0..LARGE_OBJECTS {
        first.put(&format!("/bkt/large-{number}")).body(large()).send().await.expect_status(200);
    }
    put_role(&first, "writer", json!({ "rights": allow("write:s3://bkt") })).await;
    let upload = admin.post("/bkt/parts?uploads").send().await.expect_status(200).element("UploadId");
    let temporary = session(&admin, assume(&admin, "writer", &[]).send().await);
    admin.get("/bkt?list-type=2").send().await.expect_status(200);

    for (server, replica) in servers.into_iter().zip(1..) {
        server.close().await;
        group.stop_node(replica).await;
    }
    let mut statuses = Vec::new();
    // The first round meets the member while it still waits for the quorum to return.
    for (client, is_anonymous) in [(&admin, false), (&admin, false), (&temporary, false), (&admin, true)] {
        let further = further_requests(client, &upload).into_iter().map(|(name, request)| async move {
            let request = if is_anonymous { request.anonymous() } else { request };
            (name, request.send().await)
        });
        let mut answers = join_all(further).await;
        for rows in ROWS.chunks(32) {
            let sent = rows.iter().map(|row| async move { (row.1.to_owned(), send(client, is_anonymous, row).await) });
            answers.extend(join_all(sent).await);
        }
        statuses.extend(answers.into_iter().map(|(name, answer)| (name, answer.status)));
    }
    let wrong: Vec<_> = statuses.iter().filter(|(_, status)| *status >= 500 && ![501, 503].contains(status)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    for name in ["large PUT", "large part", "AssumeRole", "PUT /bkt/in/n", "GET /bkt/in/k"] {
        assert!(statuses.contains(&(name.to_owned(), 503)), "{name} was never refused for lack of a quorum");
    }

    let status = admin.get("/_entangle/v1/status?members").send().await.expect_status(200);
    let status: serde_json::Value = serde_json::from_str(&status.text()).unwrap();
    let responding = [0, 1, 2].map(|at| status["member_health"][at]["responding"].as_bool());
    assert_eq!(responding, [false, false, true].map(Some));
    last.close().await;
    group.stop().await;
}
