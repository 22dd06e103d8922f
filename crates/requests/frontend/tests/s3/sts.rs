//! Roles and temporary credentials. `tests/clients/web-identity.sh` does the same with boto3 and a Kubernetes API server.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};
use testkit::issuer::Issuer;
use testkit::wait::within;

use crate::client::{Answer, Client, unix_now};
use crate::principals::{
    add_key, allow, assume, iam, native, parse, put_role, role_of_claims, role_of_subjects, session, sts,
};
use crate::server::{ACCESS_KEY, Server};

#[track_caller]
pub(crate) fn expect_error(answer: Answer, status: u16, code: &str) {
    let answer = answer.expect_status(status);
    assert!(answer.text().starts_with("<ErrorResponse") && answer.element("Code") == code, "{}", answer.text());
}

async fn exchange(client: &Client, role: &str, token: &str) -> Answer {
    let parameters = [("RoleArn", role), ("RoleSessionName", "job"), ("WebIdentityToken", token)];
    sts(client, "AssumeRoleWithWebIdentity", &parameters).anonymous().send().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_token_of_a_trusted_subject_gets_credentials() {
    let (server, admin) = Server::with_bucket().await;
    let (issuer, down, valid) = (Issuer::start(&[1]).await, Issuer::start(&[]).await, json!({}));
    put_role(&admin, "ci", role_of_subjects(&issuer)).await;
    put_role(&admin, "down", role_of_subjects(&down)).await;
    let first = ("EdDSA", 1, 1);
    expect_error(exchange(&admin, "down", &down.token(first, &valid)).await, 400, "IDPCommunicationError");
    let job = session(&admin, exchange(&admin, "ci", &issuer.token(first, &valid)).await);
    job.put("/bkt/k").send().await.expect_status(200);
    let arn = sts(&job, "GetCallerIdentity", &[]).send().await.element("Arn");
    assert!(arn.starts_with("arn:aws:sts::") && arn.ends_with(":assumed-role/ci/job"), "{arn}");
    for (key, changed, status, code) in [
        (first, json!({ "exp": unix_now() - 600 }), 400, "ExpiredTokenException"),
        (first, json!({ "exp": null }), 400, "InvalidIdentityToken"),
        (first, json!({ "nbf": unix_now() + 600 }), 400, "InvalidIdentityToken"),
        (first, json!({ "aud": "other" }), 400, "InvalidIdentityToken"),
        (first, json!({ "aud": null }), 400, "InvalidIdentityToken"),
        (first, json!({ "iss": down.url }), 400, "InvalidIdentityToken"),
        (first, json!({ "sub": "repo:other/web" }), 403, "AccessDenied"),
        (("EdDSA", 1, 9), json!({}), 400, "InvalidIdentityToken"),
        (("EdDSA", 9, 9), json!({}), 400, "InvalidIdentityToken"),
        (("none", 1, 1), json!({}), 400, "InvalidIdentityToken"),
        (("HS256", 1, 1), json!({}), 400, "InvalidIdentityToken"),
    ] {
        expect_error(exchange(&admin, "ci", &issuer.token(key, &changed)).await, status, code);
    }
    expect_error(exchange(&admin, "ci", "not a token").await, 400, "InvalidIdentityToken");
    expect_error(exchange(&admin, "missing", &issuer.token(first, &valid)).await, 403, "AccessDenied");

    *issuer.keys.lock() = vec![2];
    let rotated = issuer.token(("EdDSA", 2, 2), &valid);
    within(Duration::from_secs(60), async || (exchange(&admin, "ci", &rotated).await.status == 200).then_some(()))
        .await;
    expect_error(exchange(&admin, "ci", &issuer.token(first, &valid)).await, 400, "InvalidIdentityToken");
    issuer.keys.lock().clear();
    exchange(&admin, "ci", &rotated).await.expect_status(200);

    let mut plain = role_of_subjects(&issuer);
    plain["web_identity"]["issuer"] = json!("http://issuer.example");
    native(&admin, "PUT", "roles/plain", &plain).send().await.expect_error(400, "InvalidArgument");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oidc_session_ends_with_the_trust_in_its_subject_issuer_or_audience() {
    let (server, admin) = Server::with_bucket().await;
    let issuer = Issuer::start(&[1]).await;
    put_role(&admin, "ci", role_of_subjects(&issuer)).await;
    let job = session(&admin, exchange(&admin, "ci", &issuer.token(("EdDSA", 1, 1), &json!({}))).await);
    for (field, value, status) in [
        ("subjects", json!(["repo:other/*", "repo:shop/web"]), 200),
        ("subjects", json!(["repo:shop/api"]), 400),
        ("issuer", json!(format!("{}/other", issuer.url)), 400),
        ("audience", json!("other"), 400),
    ] {
        let mut role = role_of_subjects(&issuer);
        role["web_identity"][field] = value;
        put_role(&admin, "ci", role).await;
        job.put("/bkt/k").send().await.expect_status(status);
        job.get("/bkt/k").send().await.expect_status(status);
    }
    put_role(&admin, "ci", json!({ "rights": allow("write:s3://bkt") })).await;
    job.get("/bkt/k").send().await.expect_error(400, "InvalidToken");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_can_trust_claims_and_its_sessions_follow_that_trust() {
    let (server, admin) = Server::with_bucket().await;
    let issuer = Issuer::start(&[1]).await;
    let required = json!({ "groups": ["ops", "dev-*"], "realm.verified": ["true"] });
    put_role(&admin, "ci", role_of_claims(&issuer, "write:s3://bkt", &required)).await;
    let token = |claims: Value| issuer.token(("EdDSA", 1, 1), &claims);
    for claims in [
        json!({}),
        json!({ "groups": ["ops"] }),
        json!({ "groups": ["ops"], "realm": { "verified": true }, "azp": "another-application" }),
        json!({ "groups": ["ops"], "realm": { "verified": false } }),
        json!({ "groups": ["sales", "devops", { "ops": 1 }], "realm": { "verified": true } }),
    ] {
        expect_error(exchange(&admin, "ci", &token(claims)).await, 403, "AccessDenied");
    }
    exchange(&admin, "ci", &token(json!({ "groups": "ops", "realm.verified": "true" }))).await.expect_status(200);
    let member = token(json!({ "groups": ["sales", "dev-web"], "realm": { "verified": true } }));
    let job = session(&admin, exchange(&admin, "ci", &member).await);
    for (claims, status) in [
        (required.clone(), 200),
        (json!({ "groups": ["dev-web"] }), 200),
        (json!({ "groups": ["ops"] }), 400),
        (json!({ "team": ["dev-web"] }), 400),
        (json!({ "groups": ["dev-web"], "team": ["*"] }), 400),
    ] {
        put_role(&admin, "ci", role_of_claims(&issuer, "write:s3://bkt", &claims)).await;
        job.put("/bkt/k").send().await.expect_status(status);
    }

    for (widening, value) in [("azp", json!("another-application")), ("email_verified", json!(false))] {
        let (narrow, mut sent) = (json!({ "email": ["*"] }), json!({ "email": "ada@example.org" }));
        let mut wide = narrow.clone();
        (wide[widening], sent[widening]) = (json!(["*"]), value);
        put_role(&admin, "wide", role_of_claims(&issuer, "write:s3://bkt", &wide)).await;
        let job = session(&admin, exchange(&admin, "wide", &token(sent)).await);
        job.put("/bkt/k").send().await.expect_status(200);
        put_role(&admin, "wide", role_of_claims(&issuer, "write:s3://bkt", &narrow)).await;
        job.put("/bkt/k").send().await.expect_error(400, "InvalidToken");
    }

    // A client that does not know claims must not open the role by writing it back without them.
    let shown = parse(&native(&admin, "GET", "roles/ci", &Value::Null).send().await)["web_identity"].take();
    assert_eq!((&shown["claims"]["team"], &shown["subjects"]), (&json!(["*"]), &json!([])));
    let mut both = role_of_subjects(&issuer);
    both["web_identity"]["claims"] = required;
    let many = json!({ "a": ["1"], "b": ["1"], "c": ["1"], "d": ["1"], "e": ["1"] });
    let wrong =
        [json!({}), json!({ "groups": [] }), many].map(|claims| role_of_claims(&issuer, "read:s3://bkt", &claims));
    for role in wrong.iter().chain([&both]) {
        native(&admin, "PUT", "roles/ci", role).send().await.expect_error(400, "InvalidArgument");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_of_assume_role_refuses_sessions_and_ends_them() {
    let (server, admin) = Server::with_bucket().await;
    let key = add_key(&admin, "app", json!({})).await;
    for role in ["writer", "reader"] {
        put_role(&admin, role, json!({ "rights": allow("write:s3://bkt"), "trusted_keys": ["app"] })).await;
    }
    let earlier = session(&admin, assume(&key, "writer", &[]).send().await);
    for (action, resource, writer, reader, own) in [
        ("s3:*", "*", 200, 200, 200),
        ("sts:AssumeRole", "arn:aws:iam::*:role/writer", 403, 200, 200),
        ("sts:*", "*", 403, 403, 403),
        ("*", "*", 403, 403, 403),
    ] {
        let policy = json!({ "Statement": { "Effect": "Deny", "Action": action, "Resource": resource } });
        let update = json!({ "rights": { "policy": policy.to_string() } });
        native(&admin, "PUT", "keys/app", &update).send().await.expect_status(200);
        assume(&key, "writer", &[]).send().await.expect_status(writer);
        assume(&key, "reader", &[]).send().await.expect_status(reader);
        sts(&key, "AssumeRole", &[]).send().await.expect_status(own);
        earlier.put("/bkt/k").send().await.expect_status(if writer == 200 { 200 } else { 400 });
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_without_a_role_has_the_rights_of_its_key_and_its_denials() {
    let (server, admin) = Server::with_bucket().await;
    let rights = json!({ "allow": ["write:s3://bkt/app/"], "policy": iam(&[("Deny", "s3:PutObject", "bkt/app/own")]) });
    let key = add_key(&admin, "app", rights).await;
    let whole = session(&admin, sts(&key, "AssumeRole", &[("DurationSeconds", "604800")]).send().await);
    let policy = iam(&[("Allow", "s3:PutObject", "bkt/*/tmp")]);
    let narrow = [("RoleArn", "arn:xxx:xxx:xxx:xxxx"), ("RoleSessionName", "job"), ("Policy", &policy)];
    let narrow = session(&admin, sts(&key, "AssumeRole", &narrow).send().await);
    let deny = |name: &str, principal: Value, condition: Value| {
        let mut statement = json!({ "Effect": "Deny", "Principal": principal, "Action": "s3:PutObject" });
        statement["Resource"] = json!(format!("arn:aws:s3:::bkt/app/{name}"));
        if !condition.is_null() {
            statement["Condition"] = condition;
        }
        statement
    };
    let statements = [
        deny("principal", json!({ "AWS": "app" }), Value::Null),
        deny("username", json!("*"), json!({ "StringEquals": { "aws:username": "app" } })),
        deny("userid", json!("*"), json!({ "StringEquals": { "aws:userid": "app" } })),
        deny("arn", json!("*"), json!({ "ArnLike": { "aws:PrincipalArn": "arn:aws:iam::*:user/app" } })),
    ];
    let bucket_policy = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    admin.put("/bkt?policy").body(bucket_policy).send().await.expect_status(204);
    for (client, path, status) in [
        (&whole, "app/k", 200),
        (&whole, "other/k", 403),
        (&whole, "app/own", 403),
        (&whole, "app/principal", 403),
        (&whole, "app/username", 403),
        (&whole, "app/userid", 403),
        (&whole, "app/arn", 403),
        (&narrow, "app/tmp", 200),
        (&narrow, "app/k", 403),
        (&narrow, "other/tmp", 403),
    ] {
        assert_eq!(client.put(&format!("/bkt/{path}")).send().await.status, status, "{path}");
    }
    assert!(sts(&whole, "GetCallerIdentity", &[]).send().await.element("Arn").ends_with(":user/app"));
    for (request, status, code) in [
        (sts(&whole, "AssumeRole", &[]), 403, "AccessDenied"),
        (sts(&key, "AssumeRole", &[("DurationSeconds", "604801")]), 400, "ValidationError"),
        (sts(&key, "AssumeRole", &[("RoleArn", ""), ("RoleSessionName", "job")]), 400, "ValidationError"),
        (sts(&key, "AssumeRoleWithWebIdentity", &[("WebIdentityToken", "x")]), 400, "ValidationError"),
    ] {
        expect_error(request.send().await, status, code);
    }
    let is_logged = async || {
        let log = admin.get("/_entangle/v1/log?principal=app").send().await;
        log.text().contains("app/session:job").then_some(())
    };
    within(Duration::from_secs(60), is_logged).await;

    // Not even a key with the same name and secret revives it.
    admin.delete("/_entangle/v1/keys/app").send().await.expect_status(204);
    add_key(&admin, "app", allow("write:s3://bkt")).await;
    whole.get("/bkt/app/k").send().await.expect_error(400, "InvalidToken");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrators_session_without_a_role_uses_buckets_and_cannot_administer() {
    let (server, admin) = Server::with_bucket().await;
    put_role(&admin, "root", json!({ "rights": { "admin": true } })).await;
    let own = session(&admin, sts(&admin, "AssumeRole", &[]).send().await);
    own.put("/other").send().await.expect_status(200);
    own.put("/bkt/k").send().await.expect_status(200);
    for (method, route) in [("POST", "keys"), ("PUT", "quotas/bkt"), ("POST", "tokens"), ("DELETE", "roles/root")] {
        native(&own, method, route, &json!({})).send().await.expect_error(403, "AccessDenied");
    }
    expect_error(assume(&own, "root", &[]).send().await, 403, "AccessDenied");
    let resources = ["arn:aws:s3:::bkt", "arn:aws:s3:::bkt/*"];
    let denial =
        json!({ "Effect": "Deny", "Principal": { "AWS": ACCESS_KEY }, "Action": "s3:*", "Resource": resources });
    admin.put("/bkt?policy").body(json!({ "Statement": denial }).to_string()).send().await.expect_status(204);
    own.get("/bkt/k").send().await.expect_error(403, "AccessDenied");
    own.delete("/bkt?policy").send().await.expect_error(403, "AccessDenied");
    admin.delete("/bkt?policy").send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_no_more_than_its_role_and_ends_with_it() {
    let (server, admin) = Server::with_bucket().await;
    let (trusted, stranger) =
        (add_key(&admin, "trusted", json!({})).await, add_key(&admin, "stranger", json!({})).await);
    let role = json!({ "rights": allow("write:s3://bkt"), "trusted_keys": ["trusted"] });
    put_role(&admin, "writer", role.clone()).await;
    let executed = || server.node.status().counters.executed;
    let before = executed();
    let whole = session(&admin, assume(&trusted, "writer", &[]).send().await);
    let policy = iam(&[("Allow", "s3:PutObject", "bkt/tmp/*")]);
    let narrow = session(&admin, assume(&admin, "writer", &[("Policy", &policy)]).send().await);
    assert_eq!(executed(), before, "a session costs no write");
    narrow.put("/bkt/tmp/k").send().await.expect_status(200);
    narrow.put("/bkt/k").send().await.expect_error(403, "AccessDenied");
    whole.put("/bkt/k").send().await.expect_status(200);
    for (request, status, code) in [
        (assume(&stranger, "writer", &[]), 403, "AccessDenied"),
        (assume(&whole, "writer", &[]), 403, "AccessDenied"),
        (assume(&admin, "writer", &[]).anonymous(), 403, "MissingAuthenticationToken"),
        (assume(&admin.with_credentials("nobody", "x"), "writer", &[]), 403, "InvalidClientTokenId"),
        (assume(&admin.with_credentials("trusted", "x"), "writer", &[]), 403, "SignatureDoesNotMatch"),
        (assume(&admin, "writer", &[("DurationSeconds", "3601")]), 400, "ValidationError"),
        (assume(&admin, "writer", &[("PolicyArns.member.1.arn", "x")]), 400, "ValidationError"),
        (assume(&admin, "writer", &[("Policy", "{")]), 400, "MalformedPolicyDocument"),
        (sts(&admin, "GetSessionToken", &[]), 400, "InvalidAction"),
    ] {
        expect_error(request.send().await, status, code);
    }

    // A token whose expiry was moved, with its old tag and with a genuine one.
    let (access_key, _, token) = whole.credentials();
    let mut bytes = BASE64.decode(token.unwrap()).unwrap();
    let expiry = bytes.windows(7).position(|window| window == b"/job\x1b\0\0").unwrap() + 5;
    bytes[expiry..expiry + 8].copy_from_slice(&(1_u64 << 40).to_be_bytes());
    whole.clone().with_token(&BASE64.encode(&bytes)).get("/bkt/k").send().await.expect_error(400, "InvalidToken");
    bytes.truncate(bytes.len() - 32);
    let (tag, secret) = server.node.sign_session(&bytes);
    let expired =
        admin.with_credentials(access_key, secret.expose()).with_token(&BASE64.encode([&bytes[..], &tag].concat()));
    expired.get("/bkt/k").send().await.expect_error(400, "ExpiredToken");

    put_role(&admin, "writer", json!({ "rights": allow("read:s3://bkt") })).await;
    whole.get("/bkt/k").send().await.expect_error(400, "InvalidToken");
    put_role(&admin, "writer", json!({ "rights": allow("read:s3://bkt"), "trusted_keys": ["trusted"] })).await;
    whole.put("/bkt/k").send().await.expect_error(403, "AccessDenied");
    whole.get("/bkt/k").send().await.expect_status(200);
    native(&admin, "POST", "keys/trusted/secret", &json!({ "grace_s": 0 })).send().await.expect_status(200);
    whole.get("/bkt/k").send().await.expect_error(400, "InvalidToken");
    admin.delete("/_entangle/v1/roles/writer").send().await.expect_status(204);
    put_role(&admin, "writer", role).await;
    narrow.put("/bkt/tmp/k").send().await.expect_error(400, "InvalidToken");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_the_claim_but_not_the_accepted_values() {
    let (server, admin) = Server::with_bucket().await;
    let issuer = Issuer::start(&[1]).await;
    let (groups, email) = (json!({ "groups": ["ops", "hidden"] }), json!({ "email": ["*@example.org"] }));
    let unverified = json!({ "email": "a@example.org", "email_verified": false });
    let pod = json!({ "kubernetes.io": { "pod": { "name": "web" } } });
    for (required, claims, status, words) in [
        (&groups, &json!({ "teams": [] }), 403, &["groups is missing", "teams"][..]),
        (&groups, &json!({ "groups": ["/ops"] }), 403, &["groups has no accepted value", "/ops"]),
        (&groups, &json!({ "groups": vec!["other"; 30] }), 403, &["and 6 more"]),
        (&groups, &json!({ "_claim_names": { "groups": "src1" } }), 403, &["left out the claim groups"]),
        (&groups, &json!({ "groups": ["ops"], "azp": "wiki" }), 403, &["claim azp", "wiki"]),
        (&groups, &json!({ "groups": ["ops"], "cid": "wiki" }), 403, &["claim cid", "wiki"]),
        (&groups, &json!({ "iss": "https://id.example/" }), 400, &["claim iss", "https://id.example/"]),
        (&email, &unverified, 403, &["email_verified"]),
        (&json!({ "email": ["*"], "email_verified": ["*"] }), &unverified, 200, &[]),
        (&json!({ "client_id": ["job"] }), &json!({ "azp": "job", "client_id": "job" }), 200, &[]),
        (&json!({ "cid": ["7"] }), &json!({ "azp": "wiki", "cid": "7" }), 403, &["claim azp"]),
        (&json!({ "kubernetes.io.pod.name": ["web"] }), &pod, 200, &[]),
    ] {
        put_role(&admin, "ci", role_of_claims(&issuer, "write:s3://bkt", required)).await;
        let text = exchange(&admin, "ci", &issuer.token(("EdDSA", 1, 1), claims)).await.expect_status(status).text();
        assert!(words.iter().all(|word| text.contains(word)) && !text.contains("hidden"), "{claims}: {text}");
    }
    server.stop().await;
}
