//! Limited keys: how their rights combine with bucket policies, and their life from creation to revocation.

use std::time::Duration;

use node::Change;
use serde_json::json;
use testkit::cluster::Group;
use testkit::wait::within;

use crate::access::{policy, statement};
use crate::client::Client;
use crate::principals::{SECRET, add_key, allow, assume, iam, native, parse, put_role, session};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

const PATIENCE: Duration = Duration::from_secs(60);

async fn statuses(client: &Client) -> [u16; 3] {
    let (read, write) = (client.get("/bkt/k").send().await, client.put("/bkt/n").body("x").send().await);
    [read.status, write.status, client.get("/bkt?versioning").send().await.status]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identity_and_bucket_policies_combine() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").body("x").send().await.expect_status(200);
    let owner = add_key(&admin, "owner", allow("owner:s3://bkt")).await;
    let guest = add_key(&admin, "guest", json!({})).await;
    let careful = add_key(&admin, "careful", json!({ "policy": iam(&[("Deny", "s3:PutObject", "*")]) })).await;
    let to = |effect, who: &str| {
        policy(&[statement(effect, r#""s3:*""#, "").replace(r#""*""#, &format!(r#"{{"AWS":{who}}}"#))])
    };
    for (bucket_policy, expected) in [
        (to("Allow", r#"["arn:aws:iam::1:user/guest","careful"]"#), [[200; 3], [200; 3], [200, 403, 200]]),
        (to("Allow", r#""*""#), [[200; 3], [200, 200, 403], [200, 403, 403]]),
        (to("Deny", r#""owner""#), [[403; 3]; 3]),
    ] {
        admin.put("/bkt?policy").body(bucket_policy.as_str()).send().await.expect_status(204);
        assert_eq!(
            [statuses(&owner).await, statuses(&guest).await, statuses(&careful).await],
            expected,
            "{bucket_policy}"
        );
    }
    owner.delete("/bkt?policy").send().await.expect_error(403, "AccessDenied");
    admin.delete("/bkt?policy").send().await.expect_status(204);

    // An object's ACL opens that object alone, and none of the routes that do not look at it.
    admin.put("/bkt/shared").header("x-amz-acl", "authenticated-read").send().await.expect_status(200);
    guest.get("/bkt/shared").send().await.expect_status(200);
    guest.get("/bkt/shared").anonymous().send().await.expect_status(403);
    for target in ["/bkt/k", "/bkt/missing", "/_entangle/v1/receipt/bkt/k"] {
        guest.get(target).send().await.expect_error(403, "AccessDenied");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_show_only_what_the_key_may_use() {
    let (server, admin) = Server::with_bucket().await;
    for path in ["/logs-a", "/logs-b", "/secret", "/bkt/in/k", "/bkt/out/k"] {
        admin.put(path).send().await.expect_status(200);
    }
    let statements =
        [("Allow", "s3:ListAllMyBuckets", "*"), ("Allow", "s3:GetObject", "logs-*/*"), ("Deny", "s3:*", "logs-b*")];
    let app = add_key(&admin, "app", json!({ "allow": ["read:s3://bkt/in/"], "policy": iam(&statements) })).await;
    assert_eq!(app.get("/").send().await.elements("Name"), ["bkt", "logs-a"]);
    assert_eq!(app.get("/bkt?prefix=in/").send().await.elements("Key"), ["in/k"]);
    app.get("/bkt/in/missing").send().await.expect_error(404, "NoSuchKey");
    for target in ["/bkt", "/bkt?prefix=i", "/bkt/out/missing", "/_entangle/v1/watch?bucket=bkt"] {
        app.get(target).send().await.expect_error(403, "AccessDenied");
    }
    assert!(app.get("/bkt?prefix=&prefix=in/").send().await.status >= 400);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_updated_rotated_and_replaced() {
    let (server, admin) = Server::with_bucket().await;
    let app = add_key(&admin, "app", allow("read:s3://bkt")).await;
    let call = async |method, route, document| native(&admin, method, route, &document).send().await;
    let write = async |client: &Client| client.put("/bkt/k").send().await.status;
    assert_eq!(write(&app).await, 403);
    call("PUT", "keys/app", json!({ "rights": allow("write:s3://bkt") })).await.expect_status(200);
    assert_eq!(write(&app).await, 200);

    let with_secret = |answer| admin.with_credentials("app", parse(&answer)["secret_key"].as_str().unwrap());
    let second = with_secret(call("POST", "keys/app/secret", json!({ "grace_s": 3600 })).await);
    assert_eq!([write(&app).await, write(&second).await], [200, 200]);
    let third = with_secret(call("POST", "keys/app/secret", json!({ "grace_s": 1 })).await);
    within(PATIENCE, async || (write(&second).await == 403).then_some(())).await;
    assert_eq!([write(&app).await, write(&third).await], [403, 200]);

    // Adding it again must not turn it into an administrator.
    let again = parse(&call("POST", "keys", json!({ "access_key": "app", "secret_key": SECRET })).await);
    assert_eq!((&again["replaced"], &again["rights"]["allow"]), (&json!(true), &json!(["write:s3://bkt"])));
    assert_eq!([write(&app).await, write(&third).await], [200, 403]);
    call("PUT", "keys/app", json!({ "expires_ms": 1 })).await.expect_status(200);
    app.put("/bkt/k").send().await.expect_error(403, "InvalidAccessKeyId");
    call("PUT", "keys/app", json!({ "expires_ms": null })).await.expect_status(200);
    assert_eq!(write(&app).await, 200);

    let own = format!("keys/{ACCESS_KEY}");
    call("POST", "keys", json!({ "expires_ms": 4_000_000_000_000_u64 })).await.expect_status(201);
    for (method, change) in
        [("DELETE", json!({})), ("PUT", json!({ "rights": {} })), ("PUT", json!({ "expires_ms": 1 }))]
    {
        call(method, &own, change).await.expect_error(409, "LastAccessKey");
    }
    let malformed = json!({ "rights": { "policy": iam(&[("Allow", "s3:*", "*"), ("Allow", "s3:Fetch", "*")]) } });
    let refused = call("POST", "keys", malformed).await.expect_error(400, "MalformedPolicy");
    assert!(refused.element("Message").starts_with("Statement[1].Action: s3:Fetch"), "{}", refused.text());
    for grant in ["read:bkt", "all:s3://bkt", "read:s3://bkt/*", "read:s3://"] {
        call("POST", "keys", json!({ "rights": allow(grant) })).await.expect_error(400, "InvalidArgument");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_revocation_holds_at_a_node_that_has_not_heard_of_it() {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    group.node(1).put_access_key("", ACCESS_KEY, &node::Secret::new(SECRET_KEY.to_owned()), "").await.unwrap();
    let first = Server::before(group.node(1).clone(), |_| ()).await;
    let third = Server::before(group.node(3).clone(), |config| config.revocation_bound = Duration::from_secs(1)).await;
    let (near, far) = (first.client(), third.client());
    let limited = json!({ "rights": allow("read:s3://bkt") });
    native(&near, "POST", "keys", &limited).send().await.expect_error(501, "NotImplemented");
    native(&near, "POST", "keys", &json!({})).send().await.expect_status(201);
    group.node(1).change(Change::Upgrade).await.unwrap();
    for node in [1, 2, 3].map(|replica| group.node(replica)) {
        within(PATIENCE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    near.put("/bkt").send().await.expect_status(200);
    near.put("/bkt/k").send().await.expect_status(200);
    put_role(&near, "writer", json!({ "rights": allow("write:s3://bkt") })).await;
    let temporary = session(&far, assume(&near, "writer", &[]).send().await);
    for (id, rights) in
        [("late", allow("write:s3://bkt")), ("isolated", allow("write:s3://bkt")), ("boss", json!({ "admin": true }))]
    {
        add_key(&near, id, rights).await;
    }
    let [late, isolated, boss] = ["late", "isolated", "boss"].map(|id| far.with_credentials(id, SECRET));
    for client in [&late, &isolated, &boss, &temporary] {
        client.put("/bkt/k").send().await.expect_status(200);
    }

    // The third node receives messages late. It still knows the keys, so these requests pass authentication.
    [1, 2].into_iter().for_each(|from| group.net.hold(from, 3, true));
    for route in ["keys/late", "keys/boss", "roles/writer"] {
        native(&near, "DELETE", route, &json!({})).send().await.expect_status(204);
    }
    assert!(group.node(3).access_key("late").unwrap().is_some());
    let requests = [
        late.put("/bkt/forbidden"),
        late.get("/bkt/k"),
        late.delete("/bkt/k"),
        boss.put("/forbidden"),
        native(&boss, "POST", "keys", &json!({ "access_key": "backdoor" })),
        temporary.put("/bkt/forbidden"),
    ];
    let sent = requests.map(|request| tokio::spawn(crate::group::send_until_served(request)));
    tokio::time::sleep(Duration::from_millis(200)).await;
    [1, 2].into_iter().for_each(|from| group.net.hold(from, 3, false));
    let [by_keys @ .., by_session] = sent;
    for response in by_keys {
        response.await.unwrap().expect_error(403, "InvalidAccessKeyId");
    }
    by_session.await.unwrap().expect_error(400, "InvalidToken");

    // The third node is cut off, and never learns of the revocation.
    within(PATIENCE, async || (isolated.get("/bkt/k").send().await.status == 200).then_some(())).await;
    let links = [(3, 1), (1, 3), (3, 2), (2, 3)];
    links.iter().for_each(|(from, to)| group.net.cut(*from, *to));
    native(&near, "DELETE", "keys/isolated", &json!({})).send().await.expect_status(204);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let stale = |client: &Client| client.get("/bkt/k").header("x-entangle-read", "stale").send();
    let refused = tokio::join!(stale(&isolated), isolated.get("/bkt/k").send(), isolated.put("/bkt/forbidden").send());
    assert_eq!([refused.0.status, refused.1.status, refused.2.status], [503; 3]);
    stale(&far).await.expect_status(200);
    links.iter().for_each(|(from, to)| group.net.mend(*from, *to));
    within(PATIENCE, async || (stale(&isolated).await.status == 403).then_some(())).await;

    assert_eq!(near.get("/bkt").send().await.elements("Key"), ["k"]);
    assert_eq!(near.get("/").send().await.elements("Name"), ["bkt"]);
    near.get("/_entangle/v1/keys/backdoor").send().await.expect_status(404);
    first.close().await;
    third.close().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_belongs_to_every_key_that_may_create_it() {
    let (server, admin) = Server::with_bucket().await;
    let owner = add_key(&admin, "owner", allow("owner:s3://bkt")).await;
    owner.put("/bkt").send().await.expect_error(409, "BucketAlreadyOwnedByYou");
    let writer = add_key(&admin, "writer", allow("write:s3://bkt")).await;
    writer.put("/bkt").send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_can_have_an_email_address_and_a_passphrase() {
    let (server, admin) = Server::with_bucket().await;
    let id = "ada+s3@example.org";
    for (secret, status) in [("ends in a space ", 400), ("several plain words", 201)] {
        let key = json!({ "access_key": id, "secret_key": secret, "rights": allow("write:s3://bkt") });
        native(&admin, "POST", "keys", &key).send().await.expect_status(status);
    }
    let ada = admin.with_credentials(id, "several plain words");
    ada.put("/bkt/k").send().await.expect_status(200);
    ada.get("/bkt/k").send_presigned(600, &[]).await.expect_status(200);
    admin.delete(&format!("/_entangle/v1/keys/{id}")).send().await.expect_status(204);
    ada.get("/bkt/k").send().await.expect_error(403, "InvalidAccessKeyId");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_public_acls_of_an_imported_user_neither_fail_an_upload_nor_publish() {
    let (server, admin) = Server::with_bucket().await;
    let is_public = json!({ "StringNotEquals": { "s3:x-amz-acl": "private" } });
    let statements = json!([
        { "Effect": "Allow", "Action": "s3:*", "Resource": "*" },
        { "Sid": "NoPublicAcls", "Effect": "Deny", "Action": "s3:PutObjectAcl", "Resource": "*", "Condition": is_public },
    ]);
    let rights = |is_strict| json!({ "policy": json!({ "Strict": is_strict, "Statement": statements }).to_string() });
    let imported = add_key(&admin, "imported", rights(true)).await;
    for path in ["/new", "/new/key"] {
        imported.put(path).header("x-amz-acl", "public-read").send().await.expect_status(200);
        imported.put(&format!("{path}?acl")).header("x-amz-acl", "public-read").send().await.expect_status(403);
        admin.get(path).anonymous().send().await.expect_status(403);
    }
    let other = add_key(&admin, "other", rights(false)).await;
    other.put("/new/key").header("x-amz-acl", "public-read").send().await.expect_status(403);
    server.stop().await;
}
