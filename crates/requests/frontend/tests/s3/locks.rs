//! Object Lock through S3: locked versions cannot be deleted, and the error says why.

use crate::client::{Answer, Client, Payload, Request};
use crate::server::Server;

const FAR: &str = "2090-01-02T03:04:05.678Z";
const FARTHER: &str = "2091-01-01T00:00:00Z";
const PAST: &str = "2020-01-01T00:00:00Z";

/// A server with a bucket `bkt` that has object lock.
async fn locked_bucket() -> (Server, Client) {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
    (server, client)
}

fn version(answer: &Answer) -> String {
    answer.header("x-amz-version-id").to_owned()
}

fn retention(mode: &str, until: &str) -> String {
    format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>")
}

fn hold(status: &str) -> String {
    format!("<LegalHold><Status>{status}</Status></LegalHold>")
}

fn default_retention(mode: &str, period: &str) -> String {
    format!(
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>{mode}</Mode>{period}</DefaultRetention></Rule></ObjectLockConfiguration>"
    )
}

fn bypass(request: Request) -> Request {
    request.header("x-amz-bypass-governance-retention", "true")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compliance_stands_whoever_asks() {
    let (server, client) = locked_bucket().await;
    let put = client.put("/bkt/k").header("x-amz-object-lock-mode", "COMPLIANCE");
    let put = put.header("x-amz-object-lock-retain-until-date", FAR).header("x-amz-object-lock-legal-hold", "OFF");
    let crc = |request: Request| request.header("x-amz-checksum-crc32", "jNwWgw==");
    put.clone().payload(Payload::Unsigned).body("x").send().await.expect_error(400, "InvalidRequest");
    let put = crc(put).body("x").send().await;
    let locked = version(&put.expect_status(200));
    for read in [client.get("/bkt/k"), client.head("/bkt/k")] {
        let answer = read.send().await.expect_status(200);
        assert_eq!(answer.header("x-amz-object-lock-mode"), "COMPLIANCE");
        assert_eq!(answer.header("x-amz-object-lock-retain-until-date"), FAR);
        assert_eq!(answer.header("x-amz-object-lock-legal-hold"), "OFF");
    }
    let target = format!("/bkt/k?versionId={locked}");
    client.delete(&target).send().await.expect_error(403, "AccessDenied");
    bypass(client.delete(&target)).send().await.expect_error(403, "AccessDenied");
    for weaker in
        [retention("COMPLIANCE", "2089-01-01T00:00:00Z"), retention("GOVERNANCE", FARTHER), "<Retention/>".into()]
    {
        let change = client.put("/bkt/k?retention").body(weaker);
        bypass(change).send().await.expect_error(403, "AccessDenied");
    }
    // The version remains under a delete marker and a newer version.
    let marker = version(&client.delete("/bkt/k").send().await.expect_status(204));
    client.put("/bkt/k").body("y").send().await.expect_status(200);
    let items = format!(
        "<Delete><Object><Key>k</Key><VersionId>{locked}</VersionId></Object><Object><Key>k</Key><VersionId>{marker}</VersionId></Object></Delete>"
    );
    let deleted = bypass(client.post("/bkt?delete")).body(items).send().await.expect_status(200);
    assert_eq!((deleted.elements("Code"), deleted.elements("Deleted").len()), (vec!["AccessDenied".to_owned()], 1));
    assert_eq!(client.get(&target).send().await.expect_status(200).text(), "x");
    client.delete("/bkt").send().await.expect_error(409, "BucketNotEmpty");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn governance_yields_to_those_who_say_so() {
    let (server, client) = locked_bucket().await;
    let put = client.put("/bkt/k").body("x").send().await.expect_status(200);
    let target = format!("/bkt/k?versionId={}", version(&put));
    client.get("/bkt/k?retention").send().await.expect_error(404, "NoSuchObjectLockConfiguration");
    let change = |body: String| client.put("/bkt/k?retention").body(body);
    change(retention("GOVERNANCE", PAST)).send().await.expect_error(400, "InvalidArgument");
    change(retention("governance", FAR)).send().await.expect_error(400, "MalformedXML");
    change("<Retention><Mode>GOVERNANCE</Mode></Retention>".into()).send().await.expect_error(400, "MalformedXML");
    change(retention("GOVERNANCE", FAR)).send().await.expect_status(200);
    let got = client.get("/bkt/k?retention").send().await.expect_status(200);
    assert_eq!((got.element("Mode").as_str(), got.element("RetainUntilDate").as_str()), ("GOVERNANCE", FAR));
    change(retention("GOVERNANCE", FARTHER)).send().await.expect_status(200);
    change(retention("GOVERNANCE", FAR)).send().await.expect_error(403, "AccessDenied");
    change(retention("COMPLIANCE", FARTHER)).send().await.expect_error(403, "AccessDenied");
    client.delete(&target).send().await.expect_error(403, "AccessDenied");
    bypass(change(retention("GOVERNANCE", FAR))).send().await.expect_status(200);
    bypass(change("<Retention/>".into())).send().await.expect_status(200);
    client.get("/bkt/k?retention").send().await.expect_error(404, "NoSuchObjectLockConfiguration");
    change(retention("GOVERNANCE", FAR)).send().await.expect_status(200);
    // Lock operations need an access key, whatever the policy allows to everyone.
    let open = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::bkt/*"}]}"#;
    client.put("/bkt?policy").body(open).send().await.expect_status(204);
    client.put("/bkt/other").anonymous().body("x").send().await.expect_status(200);
    let lock = || client.put("/bkt/other?retention").body(retention("COMPLIANCE", FAR));
    lock().anonymous().send().await.expect_error(403, "AccessDenied");
    client.put("/bkt/other?legal-hold").body(hold("ON")).anonymous().send().await.expect_error(403, "AccessDenied");
    let locked = client.put("/bkt/other").header("x-amz-object-lock-mode", "GOVERNANCE").anonymous().body("x");
    locked.header("x-amz-object-lock-retain-until-date", FAR).send().await.expect_error(403, "AccessDenied");
    bypass(client.delete(&target)).anonymous().send().await.expect_error(403, "AccessDenied");
    bypass(client.delete(&target)).send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_legal_hold_is_put_and_taken_back() {
    let (server, client) = locked_bucket().await;
    let put = client.put("/bkt/k").body("x").send().await.expect_status(200);
    let target = format!("/bkt/k?versionId={}", version(&put));
    client.get("/bkt/k?legal-hold").send().await.expect_error(404, "NoSuchObjectLockConfiguration");
    let change = |status: &str| client.put("/bkt/k?legal-hold").body(hold(status)).send();
    change("maybe").await.expect_error(400, "MalformedXML");
    change("ON").await.expect_status(200);
    assert_eq!(client.get("/bkt/k?legal-hold").send().await.element("Status"), "ON");
    bypass(client.delete(&target)).send().await.expect_error(403, "AccessDenied");
    change("OFF").await.expect_status(200);
    assert_eq!(client.get("/bkt/k?legal-hold").send().await.element("Status"), "OFF");
    client.delete(&target).send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_gets_object_lock_and_keeps_it() {
    let (server, client) = Server::with_bucket().await;
    let only_on = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    let configure = |body: String| client.put("/bkt?object-lock").body(body).send();
    client.put("/bkt/k").body("x").send().await.expect_status(200);
    configure(only_on.to_owned()).await.expect_error(409, "InvalidBucketState");
    for (name, body) in [("retention", retention("GOVERNANCE", FAR)), ("legal-hold", hold("ON"))] {
        let target = format!("/bkt/k?{name}");
        client.get(&target).send().await.expect_error(400, "InvalidRequest");
        client.put(&target).body(body).send().await.expect_error(400, "InvalidRequest");
    }
    let hold = client
        .put("/bkt/k")
        .header("x-amz-object-lock-legal-hold", "ON")
        .header("content-md5", "ndTkYSaMgDT1yFZOFVxnpg==");
    hold.body("x").send().await.expect_error(400, "InvalidRequest");
    bypass(client.delete("/bkt/none")).send().await.expect_status(204);

    let versioning =
        |status: &str| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    client.put("/bkt?versioning").body(versioning("Enabled")).send().await.expect_status(200);
    configure(only_on.to_owned()).await.expect_status(200);
    client.put("/bkt?versioning").body(versioning("Suspended")).send().await.expect_error(409, "InvalidBucketState");
    let got = client.get("/bkt?object-lock").send().await.expect_status(200);
    assert_eq!((got.element("ObjectLockEnabled").as_str(), got.element("Rule").as_str()), ("Enabled", ""));

    configure(default_retention("GOVERNANCE", "<Days>2</Days><Years>1</Years>"))
        .await
        .expect_error(400, "MalformedXML");
    configure(default_retention("GOVERNANCE", "<Days>0</Days>")).await.expect_error(400, "InvalidArgument");
    configure(default_retention("GOVERNANCE", "<Years>1</Years>")).await.expect_status(200);
    let got = client.get("/bkt?object-lock").send().await.expect_status(200);
    assert_eq!((got.element("Mode").as_str(), got.element("Years").as_str()), ("GOVERNANCE", "1"));
    // A default retention locks the object, so the upload needs a checksum or a signed hash.
    let put = |payload| client.put("/bkt/new").payload(payload).body("x").send();
    put(Payload::Unsigned).await.expect_error(400, "InvalidRequest");
    put(Payload::Claim("0".repeat(64))).await.expect_error(400, "XAmzContentSHA256Mismatch");
    put(Payload::Signed).await.expect_status(200);
    put(Payload::SignedChunks(None)).await.expect_status(200);
    let md5 = client.put("/bkt/new").header("content-md5", "ndTkYSaMgDT1yFZOFVxnpg==").body("x");
    md5.send().await.expect_status(200);
    assert_eq!(client.head("/bkt/new").send().await.header("x-amz-object-lock-mode"), "GOVERNANCE");
    assert_eq!(client.head("/bkt/k").send().await.header("x-amz-object-lock-mode"), "", "what was there is free");
    let upload = client.post("/bkt/parts?uploads").send().await.expect_status(200).element("UploadId");
    let part = client.put("/bkt/parts?partNumber=1").query("uploadId", &upload).body("x");
    part.clone().send().await.expect_status(200);
    let part = part.payload(Payload::Unsigned);
    part.clone().send().await.expect_error(400, "InvalidRequest");
    part.header("content-md5", "ndTkYSaMgDT1yFZOFVxnpg==").send().await.expect_status(200);
    client.put("/bkt/copy").header("x-amz-copy-source", "bkt/k").send().await.expect_status(200);
    assert_eq!(client.head("/bkt/copy").send().await.header("x-amz-object-lock-mode"), "GOVERNANCE");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_headers_that_make_no_sense() {
    let (server, client) = locked_bucket().await;
    let (mode, until, hold) =
        ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date", "x-amz-object-lock-legal-hold");
    for headers in [
        vec![(mode, "GOVERNANCE")],
        vec![(until, FAR)],
        vec![(mode, "SOME"), (until, FAR)],
        vec![(mode, "GOVERNANCE"), (until, PAST)],
        vec![(mode, "GOVERNANCE"), (until, "tomorrow")],
        vec![(hold, "on")],
    ] {
        let mut put = client.put("/bkt/k").header("content-md5", "ndTkYSaMgDT1yFZOFVxnpg==").body("x");
        let mut start = client.post("/bkt/k?uploads");
        for (name, value) in headers {
            put = put.header(name, value);
            start = start.header(name, value);
        }
        put.send().await.expect_error(400, "InvalidArgument");
        start.send().await.expect_error(400, "InvalidArgument");
    }
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}
