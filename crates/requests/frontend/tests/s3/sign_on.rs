//! Single sign-on to the console, with tokens that no honest provider issues. `tests/console/sso.spec.js` uses a real provider.

use frontend::SignOnConfig;
use serde_json::{Value, json};
use testkit::issuer::Issuer;

use crate::client::Answer;
use crate::console::Browser;
use crate::principals::{native, parse, put_role, role_of_claims};
use crate::server::Server;

async fn start() -> (Server, Issuer) {
    let issuer = Issuer::start(&[1]).await;
    let client_id = "entangle".to_owned();
    let client =
        SignOnConfig { issuer: issuer.url.clone(), client_id, client_secret: None, scopes: Vec::new(), ca: None };
    let server = Server::start_with(|config| config.sign_on = Some(client)).await;
    server.client().put("/bkt").send().await.expect_status(200);
    (server, issuer)
}

/// Signs in as a member of `dev`. `changes` replaces parts of the `token`, the `userinfo` and the `callback`.
async fn sign_on(browser: &Browser, issuer: &Issuer, changes: &Value) -> Answer {
    let changed = |part: &str, mut valid: Value| {
        valid.as_object_mut().unwrap().extend(changes[part].as_object().cloned().unwrap_or_default());
        valid
    };
    let begun = parse(&browser.post("/sign-on/begin", Value::Null).await.expect_status(200));
    let (_, query) = begun["url"].as_str().unwrap().split_once('?').unwrap();
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap();
    let claims = json!({ "sub": "u1", "email": "ada@example.org", "groups": ["dev"], "nonce": parameter("nonce=") });
    let mut claims = changed("token", claims);
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let id_token = issuer.token(("EdDSA", 1, 1), &claims);
    *issuer.fields.lock() = changed("userinfo", json!({ "id_token": id_token, "access_token": "t", "sub": "u1" }));
    let callback = json!({ "ticket": begun["ticket"], "state": parameter("state="), "code": "c", "iss": issuer.url });
    browser.post("/sign-on/finish", changed("callback", callback)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sign_on_is_refused_unless_every_check_passes() {
    let (server, issuer) = start().await;
    let browser = Browser::new(&server);
    assert!(sign_on(&browser, &issuer, &json!({})).await.expect_status(403).text().contains("No role has"));
    put_role(&server.client(), "dev", role_of_claims(&issuer, "write:s3://bkt", &json!({ "groups": ["dev"] }))).await;
    browser.with("origin", "https://other.example").post("/sign-on/begin", Value::Null).await.expect_status(403);
    sign_on(&browser, &issuer, &json!({})).await.expect_status(200);
    for (changes, reason) in [
        (json!({ "callback": { "state": "other" } }), "wrong state"),
        (json!({ "callback": { "iss": "https://other.example" } }), "another issuer"),
        (json!({ "token": { "nonce": null } }), "wrong nonce"),
        (json!({ "token": { "aud": "other" } }), "audience"),
        (json!({ "token": { "aud": ["entangle", "other"], "azp": "other" } }), "another client"),
        (json!({ "token": { "iss": "https://other.example" } }), "does not trust the issuer"),
        (json!({ "token": { "exp": 1 } }), "expired"),
        (json!({ "token": { "groups": ["sales"] } }), "No role trusts ada@example.org"),
    ] {
        let response = sign_on(&browser, &issuer, &changes).await.expect_code(403, "SignInFailed");
        assert!(response.text().contains(reason), "{changes}: {}", response.text());
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_has_one_role_at_a_time_while_that_role_trusts_them() {
    let (server, issuer) = start().await;
    let (admin, browser) = (server.client(), Browser::new(&server));
    let role = |claims: Value| role_of_claims(&issuer, "write:s3://bkt", &claims);
    let mut administrator = role(json!({ "teams": ["ops"] }));
    administrator["rights"] = json!({ "admin": true });
    put_role(&admin, "admins", administrator).await;
    put_role(&admin, "dev", role(json!({ "groups": ["dev"] }))).await;
    put_role(&admin, "sales", role(json!({ "groups": ["sales"] }))).await;

    let other = sign_on(&browser, &issuer, &json!({ "userinfo": { "sub": "u2", "teams": ["ops"] } })).await;
    assert_eq!(parse(&other.expect_status(200))["person"]["roles"], json!(["dev"]));
    let unknown = json!({ "token": { "groups": [] }, "userinfo": { "sub": "u2", "teams": ["ops"] } });
    assert!(sign_on(&browser, &issuer, &unknown).await.expect_status(403).text().contains("another subject"));
    // The user information adds claims, and replaces none.
    let more = json!({ "userinfo": { "teams": ["ops"], "groups": ["sales"] } });
    let ada = browser.in_session(sign_on(&browser, &issuer, &more).await);
    let session = parse(&ada.send("GET", "/session", "").await);
    assert_eq!(session["person"], json!({ "name": "ada@example.org", "roles": ["dev", "admins"] }));
    assert_eq!(session["principal"], "role/dev/u1");
    ada.send("PUT", "/api?/bkt/k", "x").await.expect_status(200);
    ada.send("GET", "/api?/_entangle/v1/keys", "").await.expect_code(403, "AccessDenied");

    ada.post("/session/role", json!({ "role": "sales" })).await.expect_code(403, "AccessDenied");
    let (before, ada) = (&ada, browser.in_session(ada.post("/session/role", json!({ "role": "admins" })).await));
    before.send("GET", "/api?/bkt/k", "").await.expect_code(401, "SignedOut");
    ada.send("GET", "/api?/_entangle/v1/keys", "").await.expect_status(200);
    put_role(&admin, "dev", role(json!({ "groups": ["other"] }))).await;
    ada.post("/session/role", json!({ "role": "dev" })).await.expect_code(403, "AccessDenied");
    put_role(&admin, "admins", role(json!({ "teams": ["other"] }))).await;
    ada.send("GET", "/api?/bkt/k", "").await.expect_code(401, "SignedOut");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unverified_address_gives_neither_a_role_nor_a_name() {
    let (server, issuer) = start().await;
    let (admin, browser) = (server.client(), Browser::new(&server));
    let role = role_of_claims(&issuer, "write:s3://bkt", &json!({ "email": ["*@example.org"] }));
    let added = parse(&native(&admin, "PUT", "roles/staff", &role).send().await.expect_status(200));
    assert!(added["rights"]["policy_warnings"][0].as_str().unwrap().contains("email_verified=true"), "{added}");
    sign_on(&browser, &issuer, &json!({ "token": { "email_verified": true } })).await.expect_status(200);
    for changes in [
        json!({ "token": { "email_verified": false } }),
        json!({ "token": { "email_verified": "false" } }),
        json!({ "token": { "email_verified": false, "preferred_username": "ada@example.org" } }),
        json!({ "userinfo": { "email_verified": false } }),
        json!({ "userinfo": { "email": "ada@other.example", "email_verified": true } }),
    ] {
        let text = sign_on(&browser, &issuer, &changes).await.expect_code(403, "SignInFailed").text();
        assert!(text.contains("email_verified is not true") && !text.contains("ada@"), "{changes}: {text}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_stays_unverified_in_another_claim_or_document() {
    let (server, issuer) = start().await;
    let (admin, browser) = (server.client(), Browser::new(&server));
    let named = |name: &str, is_verified: bool| json!({ "token": { "upn": name, "email_verified": is_verified } });
    let listed =
        |is_verified: bool| json!({ "token": { "emails": ["Ada@example.org"], "email_verified": is_verified } });
    let phone = |is_verified: bool| {
        let userinfo = json!({ "phone_number": "+1", "phone_number_verified": is_verified });
        json!({ "token": { "phone_number_verified": true }, "userinfo": userinfo })
    };
    let split = |token: Value, userinfo: Value| json!({ "token": token, "userinfo": userinfo });
    let (upn, unverified) = (json!({ "upn": "ada@example.org" }), json!({ "email_verified": false }));
    let (only_upn, address) = (
        json!({ "upn": "ada@example.org", "email": null }),
        json!({ "email": "ada@example.org", "email_verified": false }),
    );
    // A response about another subject is a failed request, which leaves the verification unknown.
    let failed = json!({ "sub": "u2" });
    for (required, changes, status) in [
        (json!({ "upn": ["*"] }), split(upn.clone(), unverified), 403),
        (json!({ "upn": ["*"] }), split(only_upn.clone(), address), 403),
        (json!({ "upn": ["*"] }), split(upn.clone(), json!({})), 200),
        (json!({ "upn": ["*"] }), split(upn, failed.clone()), 403),
        (json!({ "upn": ["*"] }), split(only_upn, failed.clone()), 403),
        (json!({ "email": ["*"] }), split(json!({}), failed.clone()), 403),
        (json!({ "email": ["*"] }), split(json!({ "email_verified": true }), failed), 200),
        (json!({ "upn": ["*"] }), named("Ada@example.org", false), 403),
        (json!({ "upn": ["*"] }), named("ada@example.org", true), 200),
        (json!({ "upn": ["*"] }), named("ada", false), 200),
        (json!({ "upn": ["*"], "email_verified": ["*"] }), named("ada@example.org", false), 200),
        (json!({ "emails": ["*"] }), listed(false), 403),
        (json!({ "emails": ["*"] }), listed(true), 200),
        (json!({ "phone_number": ["+1"] }), phone(false), 403),
        (json!({ "phone_number": ["+1"] }), phone(true), 200),
    ] {
        put_role(&admin, "staff", role_of_claims(&issuer, "write:s3://bkt", &required)).await;
        sign_on(&browser, &issuer, &changes).await.expect_status(status);
    }
    server.stop().await;
}
