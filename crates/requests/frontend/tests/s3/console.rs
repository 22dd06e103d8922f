//! The server side of the web console. `tests/console` drives its pages in a browser.

use std::net::SocketAddr;

use admin::limits::SIGN_IN_BURST;
use aws_lc_rs::hmac;
use frontend::TlsConfig;
use serde_json::{Value, json};

use crate::client::{Answer, hex, send_raw};
use crate::principals::{SECRET, add_key, allow, assume, native, parse, put_role, session};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

/// Sends the headers that a browser would, each of which a test can replace. An empty value omits the header.
#[derive(Clone)]
pub(crate) struct Browser {
    address: SocketAddr,
    headers: Vec<(&'static str, String)>,
}

impl Browser {
    pub(crate) fn new(server: &Server) -> Self {
        let address = server.admin;
        Self { address, headers: vec![("host", address.to_string()), ("origin", format!("http://{address}"))] }
    }

    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut headers: Vec<_> = self.headers.iter().filter(|(other, _)| *other != name).cloned().collect();
        headers.extend((!value.is_empty()).then(|| (name, value.to_owned())));
        Self { headers, ..*self }
    }

    fn header(&self, name: &str) -> &str {
        &self.headers.iter().find(|(found, _)| *found == name).unwrap().1
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> Answer {
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let len = body.len();
        let wire = format!(
            "{method} /console{path} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: {len}\r\n\r\n{body}"
        );
        send_raw(self.address, wire.as_bytes(), method).await
    }

    pub(crate) async fn post(&self, path: &str, document: Value) -> Answer {
        self.send("POST", path, &document.to_string()).await
    }

    async fn sign_in(&self, (access_key, secret, token): (&str, &str, Option<&str>)) -> Self {
        let login = json!({ "access_key": access_key, "secret_key": secret, "session_token": token });
        self.in_session(self.post("/session", login).await)
    }

    /// The browser after this response to a sign-in.
    pub(crate) fn in_session(&self, response: Answer) -> Self {
        let response = response.expect_status(200);
        let (cookie, attributes) = response.header("set-cookie").split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/console; HttpOnly; SameSite=Strict");
        self.with("cookie", cookie).with("x-csrf-token", parse(&response)["csrf_token"].as_str().unwrap())
    }
}

impl Answer {
    /// The console's own errors have a code, but no resource and no request ID.
    #[track_caller]
    pub(crate) fn expect_code(self, status: u16, code: &str) -> Self {
        assert_eq!(self.element("Code"), code, "{}", self.text());
        self.expect_status(status)
    }
}

const ADMIN: (&str, &str, Option<&str>) = (ACCESS_KEY, SECRET_KEY, None);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_has_exactly_the_rights_of_its_key_while_the_key_lasts() {
    let (server, admin) = Server::with_bucket().await;
    let key = add_key(&admin, "uploader", allow("write:s3://bkt/in/")).await;
    let browser = Browser::new(&server).sign_in(key.credentials()).await;
    assert_eq!(parse(&browser.send("GET", "/session", "").await)["rights"]["allow"], json!(["write:s3://bkt/in/"]));
    browser.send("PUT", "/api?/bkt/in/../k", "hello").await.expect_status(200);
    assert_eq!(admin.get("/bkt/in/../k").send().await.text(), "hello");
    assert_eq!(browser.send("GET", "/api?/bkt/in/none", "").await.header("x-console-status"), "404");
    for (method, target) in [("PUT", "/bkt/out"), ("GET", "/_entangle/v1/status"), ("POST", "/_entangle/v1/keys")] {
        browser.send(method, &format!("/api?{target}"), "").await.expect_code(403, "AccessDenied");
    }
    browser.send("GET", "/api?bkt", "").await.expect_code(400, "InvalidURI");
    // The console is on plain HTTP here, and conditions see that.
    let condition = json!({ "Bool": { "aws:SecureTransport": "false" } });
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*", "Condition": condition });
    admin.put("/bkt?policy").body(json!({ "Statement": [deny] }).to_string()).send().await.expect_status(204);
    browser.send("PUT", "/api?/bkt/in/k", "x").await.expect_code(403, "AccessDenied");

    native(&admin, "POST", "keys/uploader/secret", &json!({ "grace_s": 0 })).send().await.expect_status(200);
    browser.send("GET", "/api?/", "").await.expect_code(401, "SignedOut");
    assert_eq!(parse(&browser.send("GET", "/session", "").await)["principal"], Value::Null);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_does_not_return_with_its_key() {
    let (server, admin) = Server::with_bucket().await;
    let key = add_key(&admin, "app", allow("write:s3://bkt")).await;
    let browser = Browser::new(&server).sign_in(key.credentials()).await;
    for disabled in [true, false] {
        native(&admin, "PUT", "keys/app", &json!({ "disabled": disabled })).send().await.expect_status(200);
    }
    browser.send("PUT", "/api?/bkt/k", "x").await.expect_code(401, "SignedOut");

    let browser = Browser::new(&server).sign_in(key.credentials()).await;
    browser.send("PUT", "/api?/bkt/k", "x").await.expect_status(200);
    native(&admin, "DELETE", "keys/app", &Value::Null).send().await.expect_status(204);
    add_key(&admin, "app", allow("write:s3://bkt")).await;
    browser.send("PUT", "/api?/bkt/k", "x").await.expect_code(401, "SignedOut");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_a_disk_reaches_the_node_of_the_console() {
    let (server, _admin) = Server::with_bucket().await;
    let browser = Browser::new(&server).sign_in(ADMIN).await;
    let drain = json!({ "drain": { "path": "/no/such/disk" } });
    let response = browser.post("/api?/_entangle/v1/disks", drain).await;
    assert_eq!(response.element("Code"), "NoSuchDisk", "{}", response.text());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_needs_the_cookie_the_token_and_the_origin() {
    let server = Server::start().await;
    let (browser, other) = (Browser::new(&server).sign_in(ADMIN).await, Browser::new(&server).sign_in(ADMIN).await);
    for (name, value, status) in [
        ("cookie", "", 401),
        ("x-csrf-token", "", 401),
        ("x-csrf-token", other.header("x-csrf-token"), 401),
        ("origin", "", 403),
        ("origin", "null", 403),
        ("origin", &format!("http://{}", server.address), 403),
        ("sec-fetch-site", "same-site", 403),
    ] {
        browser.with(name, value).send("PUT", "/api?/bkt", "").await.expect_status(status);
    }
    server.client().head("/bkt").send().await.expect_status(404);
    browser.with("x-csrf-token", "").send("GET", "/api?/", "").await.expect_status(401);
    let renamed = Browser::new(&server).with("host", "example.org").with("origin", "http://example.org");
    renamed.post("/session", json!({})).await.expect_code(403, "WrongOrigin");

    let both = format!("{}; {}", other.header("cookie"), browser.header("cookie"));
    browser.with("cookie", &both).send("PUT", "/api?/bkt", "").await.expect_status(200);
    assert!(browser.send("DELETE", "/session", "").await.header("set-cookie").ends_with("Max-Age=0"));
    browser.send("GET", "/api?/", "").await.expect_status(401);
    other.send("GET", "/api?/", "").await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_sign_ins_look_alike_and_are_limited() {
    let server = Server::start().await;
    let (browser, mut messages) = (Browser::new(&server), std::collections::BTreeSet::new());
    browser.send("POST", "/session", "{").await.expect_code(400, "InvalidArgument");
    for attempt in 0..1000 {
        let access_key = if attempt % 2 == 0 { ACCESS_KEY } else { "nobody" };
        let response = browser.post("/session", json!({ "access_key": access_key, "secret_key": "wrong" })).await;
        if response.status == 429 {
            assert!(attempt >= SIGN_IN_BURST && response.header("retry-after").parse::<u64>().is_ok());
            assert_eq!(messages.len(), 1, "{messages:?}");
            return server.stop().await;
        }
        messages.insert(response.expect_code(403, "SignInFailed").text());
    }
    panic!("sign-ins are not limited");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_pages_are_only_downloaded_and_the_s3_port_forgets_cookies() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("access.log");
    let server = Server::start_with(|config| config.access_log = Some(log.clone())).await;
    let (client, browser) = (server.client(), Browser::new(&server).sign_in(ADMIN).await);
    client.put("/console").send().await.expect_status(200);
    let put = client.put("/console/a.html").header("content-type", "text/html").header("content-disposition", "inline");
    put.unsigned_header("cookie", browser.header("cookie")).body("<script></script>").send().await.expect_status(200);
    let key = hmac::Key::new(hmac::HMAC_SHA256, browser.header("x-csrf-token").as_bytes());
    let download = format!("/download/{}", hex(hmac::sign(&key, b"/console/a.html").as_ref()));
    let navigation = browser.with("x-csrf-token", "").with("origin", "");
    navigation.send("GET", &format!("{download}?/"), "").await.expect_status(401);
    for response in [
        navigation.send("GET", &format!("{download}?/console/a.html"), "").await,
        browser.send("GET", "/api?/console/a.html?response-content-type=text%2Fhtml", "").await,
    ] {
        assert_eq!(response.text(), "<script></script>");
        assert_eq!(response.header("content-type"), "application/octet-stream");
        assert_eq!(response.header("content-disposition"), "attachment");
        assert!(response.header("content-security-policy").ends_with("sandbox"));
    }
    let id = browser.header("cookie").split_once('=').unwrap().1;
    for request in [client.get("/console/a.html"), client.get("/console/none"), client.get("/console").anonymous()] {
        let response = request.unsigned_header("cookie", browser.header("cookie")).send().await;
        assert!(!format!("{:?}{}", response.headers, response.text()).contains(id));
    }
    server.stop().await;
    let logged = std::fs::read_to_string(log).unwrap();
    assert!(logged.contains("a.html") && !logged.contains(id) && !logged.contains(SECRET_KEY), "{logged}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_are_presigned_and_receipts_verified() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/a b+ü").body("hello").send().await.expect_status(200);
    put_role(&admin, "reader", json!({ "rights": allow("read:s3://bkt") })).await;
    let temporary = session(&admin, assume(&admin, "reader", &[]).send().await);
    let browser = Browser::new(&server).sign_in(temporary.credentials()).await;
    let endpoint = format!("http://{}", server.address);
    let share = |bucket| json!({ "endpoint": endpoint, "bucket": bucket, "key": "a b+ü", "version_id": "null", "expires_s": 60 });
    let shared = parse(&browser.post("/share", share("bkt")).await);
    let target = shared["url"].as_str().unwrap().strip_prefix(&endpoint).unwrap();
    let wire = format!("GET {target} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", server.address);
    assert_eq!(send_raw(server.address, wire.as_bytes(), "GET").await.expect_status(200).text(), "hello");
    browser.post("/share", share("_entangle")).await.expect_status(400);

    let receipt = admin.get("/_entangle/v1/receipt/bkt/a b+ü").send().await.text();
    let saved = format!("\u{feff}{}", receipt.replace('\n', "\r\n"));
    let verdict = parse(&browser.post("/verify", json!({ "receipt": saved })).await);
    assert_eq!((&verdict["level"], &verdict["name"]), (&json!("included"), &json!(["bkt", "a b+ü"])), "{verdict}");
    let stranger = Server::start().await;
    for forged in [json!({ "receipt": receipt, "policy": stranger.node.policy() }), json!({ "receipt": SECRET })] {
        assert_eq!(parse(&browser.post("/verify", forged).await)["verified"], false);
    }
    stranger.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_file_is_embedded_unless_the_console_is_off() {
    let server = Server::start().await;
    let browser = Browser::new(&server);
    let index = browser.send("GET", "", "").await.expect_status(200);
    assert!(index.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
    browser.with("if-none-match", index.header("etag")).send("GET", "/", "").await.expect_status(304);
    for directory in ["", "pages/"] {
        for entry in std::fs::read_dir(format!("../admin/console/{directory}")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.ends_with(".js") || name.ends_with(".css") {
                browser.send("GET", &format!("/assets/{directory}{name}"), "").await.expect_status(200);
            }
        }
    }
    let without = Server::before(server.node.clone(), |config| config.console = false).await;
    Browser::new(&without).send("GET", "", "").await.expect_status(404);
    without.close().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_port_serves_https_and_reports_its_certificate() {
    let (key, mut parameters) =
        (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap());
    parameters.not_after = rcgen::date_time_ymd(2100, 1, 1);
    let (certificate, directory) = (parameters.self_signed(&key).unwrap().pem(), tempfile::tempdir().unwrap());
    let files = TlsConfig { cert: directory.path().join("cert.pem"), key: directory.path().join("key.pem") };
    std::fs::write(&files.cert, &certificate).unwrap();
    std::fs::write(&files.key, key.serialize_pem()).unwrap();
    let server = Server::start_with(|config| config.admin_tls = Some(files)).await;
    let roots = [reqwest::Certificate::from_pem(certificate.as_bytes()).unwrap()];
    let client = reqwest::Client::builder().no_proxy().tls_certs_only(roots).build().unwrap();
    let origin = format!("https://{}", server.admin);
    let metrics = client.get(format!("{origin}/metrics")).send().await.unwrap().text().await.unwrap();
    assert!(
        metrics.contains(r#"entangle_certificate_expiry_timestamp_seconds{certificate="admin"} 4102444800"#),
        "{metrics}"
    );
    let login = json!({ "access_key": ACCESS_KEY, "secret_key": SECRET_KEY }).to_string();
    let response =
        client.post(format!("{origin}/console/session")).header("origin", &origin).body(login).send().await.unwrap();
    assert!(response.headers()["set-cookie"].to_str().unwrap().ends_with("; Secure"));
    drop((response, client));
    server.stop().await;
}
