//! Access control lists, ownership controls, and the switches that forbid new ones.

use crate::client::Answer;
use crate::server::Server;

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

/// The permissions of an ACL: first the owner's, then the public ones.
fn permissions(answer: &Answer) -> String {
    assert_eq!(answer.elements("URI").len() + 1, answer.elements("Permission").len(), "{}", answer.text());
    answer.elements("Permission").join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canned_acls_are_set_wherever_s3_takes_them() {
    let (server, client) = Server::with_bucket().await;
    let acl = |target: &str| client.get(&format!("{target}?acl")).send();
    let (read, write) = ("READ FULL_CONTROL", "READ WRITE FULL_CONTROL");
    client.put("/open").header("x-amz-acl", "public-read").send().await.expect_status(200);
    client.put("/wide").header("x-amz-acl", "public-read-write").send().await.expect_status(200);
    assert_eq!(permissions(&acl("/bkt").await), "FULL_CONTROL");
    assert_eq!(permissions(&acl("/open").await), read);
    assert_eq!(permissions(&acl("/wide").await), write);
    for (asked, shown) in [("public-read-write", write), ("private", "FULL_CONTROL"), ("public-read", read)] {
        client.put("/bkt?acl").header("x-amz-acl", asked).send().await.expect_status(200);
        assert_eq!(permissions(&acl("/bkt").await), shown);
    }
    let public = |key: &str| client.put(&format!("/bkt/{key}")).header("x-amz-acl", "public-read");
    let tag = public("put").body("x").send().await.expect_status(200).header("etag").to_owned();
    public("copy").header("x-amz-copy-source", "/bkt/put").send().await.expect_status(200);
    let upload = client.post("/bkt/parts?uploads").header("x-amz-acl", "public-read").send().await.element("UploadId");
    client.put("/bkt/parts?partNumber=1").query("uploadId", &upload).body("x").send().await.expect_status(200);
    let part = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part></CompleteMultipartUpload>"
    );
    client.post("/bkt/parts").query("uploadId", &upload).body(part).send().await.expect_status(200);
    // SDKs put the header into the URLs that they sign.
    for (key, name) in [("url", "x-amz-acl"), ("go-url", "X-Amz-Acl")] {
        let url = client.put(&format!("/bkt/{key}?{name}=public-read")).body("x");
        url.send_presigned(60, &[]).await.expect_status(200);
    }
    for key in ["put", "copy", "parts", "url", "go-url"] {
        assert_eq!(permissions(&acl(&format!("/bkt/{key}")).await), read, "{key}");
        client.get(&format!("/bkt/{key}")).anonymous().send().await.expect_status(200);
        client.put(&format!("/bkt/{key}?acl")).header("x-amz-acl", "private").send().await.expect_status(200);
        assert_eq!(permissions(&acl(&format!("/bkt/{key}")).await), "FULL_CONTROL", "{key}");
        client.get(&format!("/bkt/{key}")).anonymous().send().await.expect_status(403);
    }
    // A copy does not take the ACL of its source along.
    public("put").body("x").send().await.expect_status(200);
    client.put("/bkt/plain").header("x-amz-copy-source", "/bkt/put").send().await.expect_status(200);
    assert_eq!(permissions(&acl("/bkt/plain").await), "FULL_CONTROL");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_are_of_versions() {
    let (server, client) = Server::with_bucket().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    let old = client.put("/bkt/k").body("old").send().await.header("x-amz-version-id").to_owned();
    client.put("/bkt/k").body("new").send().await.expect_status(200);
    client
        .put("/bkt/k?acl")
        .query("versionId", &old)
        .header("x-amz-acl", "public-read")
        .send()
        .await
        .expect_status(200);
    let read = || client.get("/bkt/k").anonymous();
    assert_eq!(read().query("versionId", &old).send().await.expect_status(200).text(), "old");
    read().send().await.expect_error(403, "AccessDenied");
    client.put("/bkt/none?acl").header("x-amz-acl", "private").send().await.expect_error(404, "NoSuchKey");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_that_equal_a_canned_acl_are_taken() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("x").send().await.expect_status(200);
    let owner = client.get("/bkt?acl").send().await.element("ID");
    let own = format!(
        r#"<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser"><ID>{owner}</ID></Grantee><Permission>FULL_CONTROL</Permission></Grant>"#
    );
    let all = |permission: &str| {
        format!(
            r#"<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group"><URI>{ALL_USERS}</URI></Grantee><Permission>{permission}</Permission></Grant>"#
        )
    };
    let (read, write) = (all("READ"), all("WRITE"));
    for (grants, status, shown) in [
        (format!("{own}{read}{write}"), 200, "READ WRITE FULL_CONTROL"),
        (own.clone(), 200, "FULL_CONTROL"),
        (format!("{read}{own}"), 200, "READ FULL_CONTROL"),
        (format!("{own}{write}"), 501, "READ FULL_CONTROL"),
        (read.clone(), 501, "READ FULL_CONTROL"),
        (format!("{own}{}", all("READ_ACP")), 501, "READ FULL_CONTROL"),
        (own.replace(&owner, "someone"), 400, "READ FULL_CONTROL"),
        (format!("{own}{}", read.replace("AllUsers", "AuthenticatedUsers")), 200, "READ FULL_CONTROL"),
    ] {
        let body = format!(
            "<AccessControlPolicy><Owner><ID>{owner}</ID></Owner><AccessControlList>{grants}</AccessControlList></AccessControlPolicy>"
        );
        client.put("/bkt?acl").body(body.as_str()).send().await.expect_status(status);
        assert_eq!(permissions(&client.get("/bkt?acl").send().await), shown, "{grants}");
        client.put("/bkt/k?acl").body(body).send().await.expect_status(status);
    }
    // What was read can be put back.
    let document = client.get("/bkt?acl").send().await.text();
    client.put("/bkt?acl").body(document).send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_no_acl_here_is_refused_clearly() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("x").send().await.expect_status(200);
    for target in ["/new", "/bkt?acl", "/bkt/k", "/bkt/k?acl"] {
        let put = |name: &str, value: &str| client.put(target).header(name, value).send();
        put("x-amz-acl", "everything").await.expect_error(400, "InvalidArgument");
        put("x-amz-grant-read", "id=x").await.expect_error(501, "NotImplemented");
    }
    client.put("/bkt?acl").send().await.expect_error(400, "MissingSecurityHeader");
    client.get("/bkt/k").header("x-amz-acl", "public-read").send().await.expect_error(501, "NotImplemented");
    client.delete("/bkt/k").header("x-amz-acl", "public-read").send().await.expect_error(501, "NotImplemented");
    client.get("/new?acl").send().await.expect_error(404, "NoSuchBucket");
    client.get("/bkt/k").send().await.expect_status(200);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_forbids_new_acls_that_are_public() {
    let (server, client) = Server::with_bucket().await;
    let block =
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
    client.put("/bkt/old").header("x-amz-acl", "public-read").body("x").send().await.expect_status(200);
    client.put("/bkt?publicAccessBlock").body(block).send().await.expect_status(200);
    for request in [
        client.put("/bkt/new").body("x"),
        client.put("/bkt/new").header("x-amz-copy-source", "/bkt/old"),
        client.post("/bkt/new?uploads"),
        client.put("/bkt/old?acl"),
        client.put("/bkt?acl"),
    ] {
        let public = request.clone().header("x-amz-acl", "public-read");
        public.send().await.expect_error(403, "AccessDenied");
        request.header("x-amz-acl", "private").send().await.expect_status(200);
    }
    client.put("/bkt/old").header("x-amz-acl", "public-read").body("x").send().await.expect_error(403, "AccessDenied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ownership_controls_say_whether_acls_count() {
    let (server, client) = Server::with_bucket().await;
    let controls = |said: &str| {
        format!("<OwnershipControls><Rule><ObjectOwnership>{said}</ObjectOwnership></Rule></OwnershipControls>")
    };
    let put = |said: &str| client.put("/bkt?ownershipControls").body(controls(said)).send();
    client.get("/bkt?ownershipControls").send().await.expect_error(404, "OwnershipControlsNotFoundError");
    client.put("/bkt/k").header("x-amz-acl", "public-read").body("x").send().await.expect_status(200);
    client.put("/bkt?acl").header("x-amz-acl", "public-read").send().await.expect_status(200);
    put("BucketOwnerEnforced").await.expect_error(400, "InvalidBucketAclWithObjectOwnership");
    client.put("/bkt?acl").header("x-amz-acl", "private").send().await.expect_status(200);
    for (said, counts) in [("BucketOwnerPreferred", true), ("BucketOwnerEnforced", false), ("ObjectWriter", true)] {
        put(said).await.expect_status(200);
        assert_eq!(client.get("/bkt?ownershipControls").send().await.element("ObjectOwnership"), said);
        let read = client.get("/bkt/k").anonymous().send().await.status;
        assert_eq!(read, if counts { 200 } else { 403 }, "{said}");
        for target in ["/bkt?acl", "/bkt/k?acl"] {
            let set = client.put(target).header("x-amz-acl", "private").send().await;
            if counts {
                set.expect_status(200);
            } else {
                set.expect_error(400, "AccessControlListNotSupported");
            }
        }
        client.put("/bkt/k").header("x-amz-acl", "private").body("x").send().await.expect_status(200);
        let public = client.put("/bkt/k").header("x-amz-acl", "public-read").body("x").send().await;
        public.expect_status(if counts { 200 } else { 400 });
        client.put("/bkt?ownershipControls").body(controls("ObjectWriter")).send().await.expect_status(200);
        client.put("/bkt/k?acl").header("x-amz-acl", "public-read").send().await.expect_status(200);
    }
    put("Everyone").await.expect_error(400, "MalformedXML");
    client.delete("/bkt?ownershipControls").send().await.expect_status(204);
    client.get("/bkt?ownershipControls").send().await.expect_error(404, "OwnershipControlsNotFoundError");
    let enforced = client.put("/sure").header("x-amz-object-ownership", "BucketOwnerEnforced");
    let public = enforced.clone().header("x-amz-acl", "public-read").send().await;
    public.expect_error(400, "InvalidBucketAclWithObjectOwnership");
    enforced.send().await.expect_status(200);
    assert_eq!(client.get("/sure?ownershipControls").send().await.element("ObjectOwnership"), "BucketOwnerEnforced");
    server.stop().await;
}
