//! Storing, returning, deleting and validating bucket policies and public access blocks. `access.rs` tests their effect.

use crate::access::{policy, statement};
use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_is_given_back_as_it_was_put() {
    let (server, client) = Server::with_bucket().await;
    client.get("/bkt?policy").send().await.expect_error(404, "NoSuchBucketPolicy");
    client.get("/bkt?policyStatus").send().await.expect_error(404, "NoSuchBucketPolicy");
    let text = format!(" {}\n", policy(&[statement("Allow", r#""s3:GetObject""#, "")]));
    let put = client.put("/bkt?policy").header("x-amz-confirm-remove-self-bucket-access", "true").body(text.as_str());
    assert!(!put.send().await.expect_status(204).header("x-entangle-receipt").is_empty());
    let got = client.get("/bkt?policy").send().await.expect_status(200);
    assert_eq!((got.text(), got.header("content-type")), (text.clone(), "application/json"));
    assert_eq!(client.get("/bkt?policyStatus").send().await.element("IsPublic"), "true");
    let near = statement("Allow", r#""s3:GetObject""#, r#","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}}"#);
    client.put("/bkt?policy").body(policy(&[near])).send().await.expect_status(204);
    assert_eq!(client.get("/bkt?policyStatus").send().await.element("IsPublic"), "false");
    client.delete("/bkt?policy").send().await.expect_status(204);
    client.delete("/bkt?policy").send().await.expect_status(204);
    client.get("/bkt?policy").send().await.expect_error(404, "NoSuchBucketPolicy");
    for request in [client.put("/none?policy").body(text.replace("bkt", "none")), client.delete("/none?policy")] {
        request.send().await.expect_error(404, "NoSuchBucket");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_is_not_understood_is_refused_and_the_old_one_stays() {
    let (server, client) = Server::with_bucket().await;
    let good = policy(&[statement("Allow", r#""s3:GetObject""#, "")]);
    client.put("/bkt?policy").body(good.as_str()).send().await.expect_status(204);
    for (from, to, place) in [
        ("2012-10-17", "2013", "Version"),
        ("Principal", "Principle", "Statement[0].Principle"),
        ("s3:GetObject", "s3:GetObjekt", "Statement[0].Action[0]"),
        (r#""Principal":"*""#, r#""Principal":{"AWS":"AKNOBODY"}"#, "AKNOBODY"),
        ("]}]", r#"],"Condition":{"DateLessThan":{"aws:CurrentTime":"soon"}}}]"#, "DateLessThan"),
    ] {
        let wrong = good.replace(from, to);
        assert_ne!(wrong, good, "{from}");
        let refused = client.put("/bkt?policy").body(wrong).send().await.expect_error(400, "MalformedPolicy");
        assert!(refused.element("Message").contains(place), "{}", refused.text());
    }
    let long = good.replace("}]}", &format!("}}]{}}}", " ".repeat(20 * 1024)));
    client.put("/bkt?policy").body(long).send().await.expect_error(400, "MalformedPolicy");
    client.put("/bkt?policy").send().await.expect_status(400);
    assert_eq!(client.get("/bkt?policy").send().await.text(), good);
    let known = good.replace(r#""*""#, r#"{"AWS":"AKTEST"}"#);
    client.put("/bkt?policy").body(known).send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_access_block_shows_all_four_switches_and_forbids_public_policies() {
    let (server, client) = Server::with_bucket().await;
    client.get("/bkt?publicAccessBlock").send().await.expect_error(404, "NoSuchPublicAccessBlockConfiguration");
    let block = |inner: &str| {
        let body = format!("<PublicAccessBlockConfiguration>{inner}</PublicAccessBlockConfiguration>");
        client.put("/bkt?publicAccessBlock").body(body).send()
    };
    block("").await.expect_error(400, "MalformedXML");
    block("<BlockPublicPolicy>true</BlockPublicPolicy>").await.expect_status(200);
    let shown = client.get("/bkt?publicAccessBlock").send().await.expect_status(200);
    let switches = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
    assert_eq!(switches.map(|switch| shown.element(switch)), ["false", "false", "true", "false"]);
    let public = policy(&[statement("Allow", r#""s3:GetObject""#, "")]);
    client.put("/bkt?policy").body(public.as_str()).send().await.expect_error(403, "AccessDenied");
    let own = public.replace(r#""*""#, r#"{"AWS":"AKTEST"}"#);
    client.put("/bkt?policy").body(own).send().await.expect_status(204);
    client.delete("/bkt?publicAccessBlock").send().await.expect_status(204);
    client.get("/bkt?publicAccessBlock").send().await.expect_error(404, "NoSuchPublicAccessBlockConfiguration");
    client.put("/bkt?policy").body(public).send().await.expect_status(204);
    server.stop().await;
}

fn conditional(effect: &str, actions: &str, condition: &str) -> String {
    let resource = r#""Resource":["arn:aws:s3:::bkt","arn:aws:s3:::bkt/*"]"#;
    format!(
        r#"{{"Statement":{{"Effect":"{effect}","Principal":"*","Action":{actions},{resource},"Condition":{{{condition}}}}}}}"#
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_see_the_tags_of_the_addressed_version_and_of_the_request() {
    let (server, client) = Server::with_bucket().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    let secret = client.put("/bkt/k").header("x-amz-tagging", "level=secret").send().await;
    client.put("/bkt/k").header("x-amz-tagging", "level=open").send().await.expect_status(200);
    let set = async |policy: String| client.put("/bkt?policy").body(policy).send().await.expect_status(204);
    set(conditional("Allow", r#""s3:GetObject*""#, r#""StringEquals":{"s3:ExistingObjectTag/level":"open"}"#)).await;
    for (target, status) in [("/bkt/k", 200), ("/bkt/k?tagging", 200), ("/bkt/none", 403)] {
        client.get(target).anonymous().send().await.expect_status(status);
    }
    client
        .get("/bkt/k")
        .query("versionId", secret.header("x-amz-version-id"))
        .anonymous()
        .send()
        .await
        .expect_status(403);
    set(conditional("Deny", r#""s3:PutObject*""#, r#""StringNotEquals":{"s3:RequestObjectTag/level":"open"}"#)).await;
    let tagging =
        |value: &str| format!("<Tagging><TagSet><Tag><Key>level</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
    let tagged = |target: &str| client.put(target).header("x-amz-tagging", "level=open");
    for (request, status) in [
        (tagged("/bkt/new"), 200),
        (client.put("/bkt/new"), 403),
        (client.put("/bkt/k?tagging").body(tagging("open")), 200),
        // In these two the header is not what tags the object.
        (tagged("/bkt/k?tagging").body(tagging("secret")), 403),
        (tagged("/bkt/new").header("x-amz-copy-source", "bkt/k"), 403),
    ] {
        request.send().await.expect_status(status);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_can_demand_encryption_and_restrict_copy_sources() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/private/a b").send().await.expect_status(200);
    let set = async |policy: String| client.put("/bkt?policy").body(policy).send().await.expect_status(204);
    set(conditional("Deny", r#""s3:PutObject""#, r#""Null":{"s3:x-amz-server-side-encryption":"true"}"#)).await;
    client.put("/bkt/k").send().await.expect_error(403, "AccessDenied");
    let start = client.post("/bkt/k?uploads").header("x-amz-server-side-encryption", "AES256");
    let upload = start.send().await.expect_status(200).element("UploadId");
    client.put("/bkt/k?partNumber=1").query("uploadId", &upload).body("x").send().await.expect_status(200);
    set(conditional("Deny", r#""s3:PutObject""#, r#""StringLike":{"s3:x-amz-copy-source":"bkt/private/*"}"#)).await;
    client.put("/bkt/public").send().await.expect_status(200);
    for (source, status) in [("bkt/public", 200), ("bkt/private/a+b", 403), ("/bkt%2F%70rivate/a%20b", 403)] {
        client.put("/bkt/copy").header("x-amz-copy-source", source).send().await.expect_status(status);
    }
    set(conditional("Deny", r#""s3:PutObject""#, r#""StringLike":{"s3:x-amz-copy-source":"/bkt/*"}"#)).await;
    client.put("/bkt/copy").header("x-amz-copy-source", "bkt/public").send().await.expect_status(403);
    server.stop().await;
}
