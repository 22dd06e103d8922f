//! The website configuration, and the port that serves it.

use crate::client::{Answer, Client, Credentials, send_raw};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

const PAGES: &str =
    "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>www/404.html</Key></ErrorDocument>";
const PUBLIC: &str =
    r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::bkt/www/*"}}"#;

async fn configure(client: &Client, bucket: &str, elements: &str) -> Answer {
    let document = format!("<WebsiteConfiguration>{elements}</WebsiteConfiguration>");
    client.put(&format!("/{bucket}?website")).body(document).send().await
}

/// A server whose bucket `bkt` is public under `www/`.
async fn start() -> (Server, Client) {
    let server = Server::start_with(|config| {
        config.website = Some(([127, 0, 0, 1], 0).into());
        config.website_domains = vec!["sites.test".to_owned()];
    });
    let server = server.await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    assert!(client.put("/bkt?policy").body(PUBLIC).send().await.status < 300);
    for key in ["www/index.html", "www/404.html", "www/a ü/index.html", "private/index.html"] {
        client
            .put(&format!("/bkt/{key}"))
            .header("content-type", "text/html")
            .body(key)
            .send()
            .await
            .expect_status(200);
    }
    (server, client)
}

async fn request(server: &Server, line: &str, host: &str, headers: &str) -> Answer {
    let wire = format!("{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n");
    send_raw(server.website.unwrap(), wire.as_bytes(), line.split(' ').next().unwrap()).await
}

/// The status, and the location or the body.
async fn visit(server: &Server, path: &str) -> String {
    let answer = request(server, &format!("GET {path}"), "bkt.sites.test:8080", "").await;
    let shown = if answer.status / 100 == 3 { answer.header("location").to_owned() } else { answer.text() };
    format!("{} {}", answer.status, shown.lines().next().unwrap_or_default())
}

fn rule(condition: &str, redirect: &str) -> String {
    format!("<RoutingRule><Condition>{condition}</Condition><Redirect>{redirect}</Redirect></RoutingRule>")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_has_index_and_error_documents() {
    let (server, client) = start().await;
    assert_eq!(visit(&server, "/www/index.html").await, "404 404 Not Found");
    configure(&client, "bkt", PAGES).await.expect_status(200);
    assert_eq!(client.get("/bkt?website").send().await.expect_status(200).element("Suffix"), "index.html");
    let moved = client.put("/bkt/www/old").header("x-amz-website-redirect-location", "/www/ü");
    moved.send().await.expect_status(200);
    for (path, expected) in [
        ("/www/", "200 www/index.html"),
        ("/www/a%20%C3%BC/?acl", "200 www/a ü/index.html"),
        ("/www/a%20%C3%BC?q=1", "302 /www/a%20%C3%BC/?q=1"),
        ("/www/none", "404 www/404.html"),
        ("/www/old", "301 /www/%C3%BC"),
        ("/www/%FF", "400 400 Bad Request"),
    ] {
        assert_eq!(visit(&server, path).await, expected);
    }
    let page = request(&server, "HEAD /www/", "bkt.localhost", "").await.expect_status(200);
    assert_eq!((page.header("content-type"), page.header("content-length")), ("text/html", "14"));
    let unchanged = format!("if-none-match: {}\r\n", page.header("etag"));
    request(&server, "GET /www/", "bkt.localhost", &unchanged).await.expect_status(304);
    assert_eq!(request(&server, "GET /www/", "bkt", "range: bytes=4-8\r\n").await.expect_status(206).text(), "index");
    let missing = request(&server, "GET /www/none", "bkt", "range: bytes=4-8\r\n").await.expect_status(404);
    assert_eq!(missing.text(), "www/404.html");
    client.delete("/bkt?website").send().await.expect_status(204);
    assert_eq!(visit(&server, "/www/").await, "404 404 Not Found");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_shows_only_public_objects_and_has_no_other_operation() {
    let (server, client) = start().await;
    configure(&client, "bkt", PAGES).await.expect_status(200);
    for path in ["/", "/private", "/private/", "/private/none", "/www/../private/", "/_entangle/v1/status", "/console"]
    {
        let expected = if path.starts_with("/www/") { "404 www/404.html" } else { "403 www/404.html" };
        assert_eq!(visit(&server, path).await, expected, "{path}");
    }
    let signed = Client::new(server.website.unwrap(), Credentials::new(ACCESS_KEY, SECRET_KEY));
    signed.get("/private/index.html").header("host", "bkt").send().await.expect_status(403);
    request(&server, "DELETE /www/index.html", "bkt", "").await.expect_status(405);
    for host in ["sites.test", "127.0.0.1", "localhost", "none.sites.test", "_entangle"] {
        request(&server, "GET /bkt/www/index.html", host, "").await.expect_status(404);
    }
    client.put("/bkt/open").header("x-amz-acl", "public-read").body("open").send().await.expect_status(200);
    client.delete("/bkt?policy").send().await.expect_status(204);
    assert_eq!(visit(&server, "/open").await, "200 open");
    assert_eq!(visit(&server, "/www/").await, "403 403 Forbidden");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_redirect_by_prefix_and_by_error() {
    let (server, client) = start().await;
    let prefix = |prefix: &str| format!("<KeyPrefixEquals>{prefix}</KeyPrefixEquals>");
    let rules = [
        rule(&prefix("docs/"), "<ReplaceKeyPrefixWith></ReplaceKeyPrefixWith>"),
        rule(&prefix("shop"), "<HostName>shop.test</HostName><HttpRedirectCode>307</HttpRedirectCode>"),
        rule(&prefix("login"), "<Protocol>https</Protocol><ReplaceKeyWith>in.html</ReplaceKeyWith>"),
        rule(
            "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>",
            "<ReplaceKeyPrefixWith>#!/</ReplaceKeyPrefixWith>",
        ),
    ];
    configure(&client, "bkt", &format!("{PAGES}<RoutingRules>{}</RoutingRules>", rules.concat()))
        .await
        .expect_status(200);
    for (path, expected) in [
        ("/docs/a%20b?c", "301 /a%20b?c"),
        ("/docs//other.test", "301 /%2Fother.test"),
        ("/shop/1", "307 http://shop.test/shop/1"),
        ("/login/x", "301 https://bkt.sites.test:8080/in.html"),
        ("/www/none", "301 /#!/www/none"),
        ("/www/", "200 www/index.html"),
        ("/private/", "403 www/404.html"),
    ] {
        assert_eq!(visit(&server, path).await, expected);
    }
    let all = "<RedirectAllRequestsTo><HostName>new.test</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>";
    configure(&client, "bkt", all).await.expect_status(200);
    assert_eq!(visit(&server, "/www/?a").await, "301 https://new.test/www/?a");

    let with_rule = |redirect| format!("{PAGES}<RoutingRules>{}</RoutingRules>", rule(&prefix("a"), redirect));
    for invalid in [
        String::new(),
        format!("{PAGES}{all}"),
        PAGES.replace("index.html", "a/b"),
        all.replace("https", "javascript"),
        all.replace("new.test", "new.test&#10;set-cookie: a"),
        with_rule("<HostName>a</HostName><HttpRedirectCode>200</HttpRedirectCode>"),
        with_rule("<ReplaceKeyWith>a</ReplaceKeyWith><ReplaceKeyPrefixWith>b</ReplaceKeyPrefixWith>"),
    ] {
        configure(&client, "bkt", &invalid).await.expect_error(400, "InvalidArgument");
    }
    configure(&client, "bkt", &format!("{PAGES}<Typo/>")).await.expect_error(400, "MalformedXML");
    server.stop().await;
}
