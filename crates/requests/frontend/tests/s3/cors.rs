//! CORS: the configuration, preflights, and the headers of other responses.

use crate::client::{Answer, Client, Request, send_raw};
use crate::server::Server;

const RULES: &str = "<CORSConfiguration>\
    <CORSRule><ID>shop</ID><AllowedOrigin>https://*.example.com</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
    <AllowedMethod>PUT</AllowedMethod><AllowedHeader>x-amz-*</AllowedHeader><AllowedHeader>content-type</AllowedHeader>\
    <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>\
    <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
const SHOP: &str = "https://shop.example.com";

async fn with_rules() -> (Server, Client) {
    let server = Server::start_with(|config| config.domains = vec!["s3.test".to_owned()]).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    client.put("/bkt?cors").body(RULES).send().await.expect_status(200);
    (server, client)
}

fn preflight(client: &Client, origin: &str, method: &str) -> Request {
    let request = client.request("OPTIONS", "/bkt/k").anonymous().header("origin", origin);
    request.header("access-control-request-method", method)
}

/// The CORS headers that an origin gets, in short form.
fn told(answer: &Answer) -> [&str; 2] {
    [answer.header("access-control-allow-origin"), answer.header("access-control-allow-credentials")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_configuration_is_kept_and_checked() {
    let (server, client) = with_rules().await;
    let got = client.get("/bkt?cors").send().await.expect_status(200);
    assert_eq!(got.elements("AllowedOrigin"), ["https://*.example.com", "*"]);
    assert_eq!((got.element("ID"), got.element("MaxAgeSeconds")), ("shop".to_owned(), "60".to_owned()));
    let put = |rules: &str| client.put("/bkt?cors").body(rules).send();
    put(&RULES.replace("PUT", "PATCH")).await.expect_error(400, "InvalidRequest");
    put(&RULES.replace("x-amz-*", "*-amz-*")).await.expect_error(400, "InvalidRequest");
    put("<CORSConfiguration></CORSConfiguration>").await.expect_error(400, "MalformedXML");
    put("<CORSRule/>").await.expect_error(400, "MalformedXML");
    assert_eq!(client.get("/bkt?cors").send().await.text(), got.text());
    client.delete("/bkt?cors").send().await.expect_status(204);
    client.get("/bkt?cors").send().await.expect_error(404, "NoSuchCORSConfiguration");
    preflight(&client, SHOP, "GET").send().await.expect_error(403, "AccessForbidden");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preflights_need_no_signature_and_are_answered_by_the_first_rule_that_matches() {
    let (server, client) = with_rules().await;
    for (origin, method, headers, status, allowed) in [
        (SHOP, "PUT", "X-Amz-Date,content-type", 200, [SHOP, "true"]),
        (SHOP, "PUT", "authorization", 403, ["", ""]),
        (SHOP, "DELETE", "", 403, ["", ""]),
        ("https://example.org", "GET", "", 200, ["*", ""]),
        ("https://example.org", "PUT", "", 403, ["", ""]),
    ] {
        let mut request = preflight(&client, origin, method);
        if !headers.is_empty() {
            request = request.header("access-control-request-headers", headers);
        }
        let answer = request.send().await.expect_status(status);
        assert_eq!(told(&answer), allowed, "{origin} {method} {headers}");
        if allowed[0] == SHOP {
            assert_eq!(answer.header("access-control-allow-headers"), "x-amz-date, content-type");
            assert_eq!(answer.header("access-control-allow-methods"), "GET, PUT");
            assert_eq!(answer.header("access-control-max-age"), "60");
            assert!(answer.header("vary").contains("Origin"));
        }
    }
    let bare = client.request("OPTIONS", "/bkt/k").anonymous();
    bare.clone().send().await.expect_error(400, "BadRequest");
    bare.header("origin", SHOP).send().await.expect_error(400, "BadRequest");
    for (target, host, status) in [
        ("/k", "bkt.s3.test", 200),
        ("/bkt/k?X-Amz-Signature=1&X-Amz-Credential=x", "x", 200),
        ("/none/k", "x", 403),
        ("/", "x", 403),
        ("/_entangle/v1/keys", "x", 403),
    ] {
        let wire = format!(
            "OPTIONS {target} HTTP/1.1\r\nhost: {host}\r\norigin: {SHOP}\r\naccess-control-request-method: GET\r\nconnection: close\r\n\r\n"
        );
        let answer = send_raw(server.address, wire.as_bytes(), "OPTIONS").await;
        assert_eq!(answer.status, status, "{wire}{}", answer.text());
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_see_answers_and_errors_alike() {
    let (server, client) = with_rules().await;
    let put = client.put("/bkt/k").header("origin", SHOP).body("x").send().await.expect_status(200);
    assert_eq!((told(&put), put.header("access-control-expose-headers")), ([SHOP, "true"], "ETag"));
    let wrong = client.with_credentials("AKTEST", "wrong-secret");
    for (request, status, allowed) in [
        (client.get("/bkt/k").header("origin", SHOP), 200, [SHOP, "true"]),
        (client.get("/bkt/k").header("origin", "https://example.org"), 200, ["*", ""]),
        (client.get("/bkt/none").header("origin", SHOP), 404, [SHOP, "true"]),
        (client.get("/bkt/k").anonymous().header("origin", SHOP), 403, [SHOP, "true"]),
        (wrong.get("/bkt/k").header("origin", SHOP), 403, [SHOP, "true"]),
        (client.get("/bkt/k").anonymous().header("origin", SHOP).header("authorization", "x"), 400, [SHOP, "true"]),
        (client.delete("/bkt/none").header("origin", SHOP), 204, ["", ""]),
        (client.get("/bkt/k"), 200, ["", ""]),
    ] {
        let answer = request.send().await.expect_status(status);
        assert_eq!(told(&answer), allowed, "{}", answer.text());
        assert!(answer.header("vary").contains("Origin"), "caches keep them apart");
    }
    client.put("/plain").send().await.expect_status(200);
    let plain = client.get("/plain").header("origin", SHOP).send().await.expect_status(200);
    assert_eq!((told(&plain), plain.header("vary")), (["", ""], ""));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_rule_applies_where_there_are_no_others() {
    let server = Server::start_with(|config| config.cors_origins = vec!["https://*.example.org".to_owned()]).await;
    let (client, app) = (server.client(), "https://app.example.org");
    client.put("/bkt").send().await.expect_status(200);
    let asked = preflight(&client, app, "DELETE").header("access-control-request-headers", "authorization");
    assert_eq!(asked.clone().send().await.expect_status(200).header("access-control-allow-headers"), "authorization");
    preflight(&client, SHOP, "GET").send().await.expect_error(403, "AccessForbidden");
    client.put("/bkt/k").header("x-amz-meta-a", "1").send().await.expect_status(200);
    let read = client.get("/bkt/k").header("origin", app).send().await.expect_status(200);
    let exposed: Vec<_> = read.header("access-control-expose-headers").split(", ").collect();
    assert!(exposed.contains(&"etag") && exposed.contains(&"x-amz-meta-a"), "{exposed:?}");
    for target in ["/", "/missing/k"] {
        assert_eq!(told(&client.get(target).header("origin", app).send().await)[0], app, "{target}");
    }
    assert_eq!(told(&client.get("/bkt/k").header("origin", SHOP).send().await), ["", ""]);
    client.get("/bkt/k").anonymous().header("origin", app).send().await.expect_error(403, "AccessDenied");
    client.get("/bkt?cors").send().await.expect_error(404, "NoSuchCORSConfiguration");

    client.put("/bkt?cors").body(RULES).send().await.expect_status(200);
    asked.send().await.expect_error(403, "AccessForbidden");
    server.stop().await;
}
