//! Roles and temporary credentials. `tests/clients/web-identity.sh` does the same with boto3 and a Kubernetes API server.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::client::{Answer, Client, unix_now};
use crate::cluster::within;
use crate::principals::{add_key, allow, assume, iam, native, put_role, session, sts};
use crate::server::Server;

#[track_caller]
fn expect_error(answer: Answer, status: u16, code: &str) {
    let answer = answer.expect_status(status);
    assert!(answer.text().starts_with("<ErrorResponse") && answer.element("Code") == code, "{}", answer.text());
}

/// An issuer on a loopback port. Without keys it responds with 503.
struct Issuer {
    url: String,
    keys: Arc<Mutex<Vec<u8>>>,
}

fn signing_key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
}

impl Issuer {
    async fn start(keys: &[u8]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            keys: Arc::new(Mutex::new(keys.to_vec())),
        };
        let (url, keys) = (issuer.url.clone(), issuer.keys.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                let public = |id: &u8| BASE64.encode(signing_key(*id).public_key());
                let jwk = |id: &u8| json!({ "kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": public(id) });
                let keys: Vec<Value> = keys.lock().iter().map(jwk).collect();
                let status = if keys.is_empty() { 503 } else { 200 };
                // One document serves as both the discovery document and the key set.
                let body = json!({ "issuer": url, "jwks_uri": format!("{url}/keys"), "keys": keys }).to_string();
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                let _ = stream.write_all((head + &body).as_bytes()).await;
            }
        });
        issuer
    }

    fn role(&self) -> Value {
        let trust = json!({ "issuer": self.url, "audience": "entangle", "subjects": ["repo:shop/*"] });
        json!({ "rights": allow("write:s3://bkt"), "web_identity": trust })
    }

    /// A token that names the key `id` and is signed with `signer`. `changed` replaces claims of a valid one.
    fn token(&self, (algorithm, id, signer): (&str, u8, u8), changed: &Value) -> String {
        let mut claims =
            json!({ "iss": self.url, "aud": ["entangle"], "sub": "repo:shop/web", "exp": unix_now() + 600 });
        claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        let header = json!({ "alg": algorithm, "kid": id.to_string() });
        let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
        let signature = BASE64.encode(signing_key(signer).sign(signed.as_bytes()));
        format!("{signed}.{}", if algorithm == "none" { "" } else { &signature })
    }
}

async fn exchange(client: &Client, role: &str, token: &str) -> Answer {
    let parameters = [("RoleArn", role), ("RoleSessionName", "job"), ("WebIdentityToken", token)];
    sts(client, "AssumeRoleWithWebIdentity", &parameters).anonymous().send().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_token_of_a_trusted_subject_gets_credentials() {
    let (server, admin) = Server::with_bucket().await;
    let (issuer, down, valid) = (Issuer::start(&[1]).await, Issuer::start(&[]).await, json!({}));
    put_role(&admin, "ci", issuer.role()).await;
    put_role(&admin, "down", down.role()).await;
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

    let mut plain = issuer.role();
    plain["web_identity"]["issuer"] = json!("http://issuer.example");
    native(&admin, "PUT", "roles/plain", &plain).send().await.expect_error(400, "InvalidArgument");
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
