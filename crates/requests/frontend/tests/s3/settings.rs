//! Bucket settings read back as they were written, also those that have no effect.

use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_without_effect_read_back() {
    let (server, client) = Server::with_bucket().await;
    let encryption = |enabled: &str| {
        format!(
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
             </ApplyServerSideEncryptionByDefault><BucketKeyEnabled>{enabled}</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>"
        )
    };
    let accelerate = "<AccelerateConfiguration><Status>Suspended</Status></AccelerateConfiguration>";
    let versioning =
        "<VersioningConfiguration><Status>Enabled</Status><MfaDelete>Disabled</MfaDelete></VersioningConfiguration>";
    for (target, document, name, value) in [
        ("/bkt?encryption", encryption("true"), "BucketKeyEnabled", "true"),
        ("/bkt?accelerate", accelerate.to_owned(), "Status", "Suspended"),
        ("/bkt?versioning", versioning.to_owned(), "MfaDelete", "Disabled"),
        ("/bkt?encryption", encryption("false"), "BucketKeyEnabled", "false"),
    ] {
        assert_ne!(client.get(target).send().await.element(name), value, "{target}");
        client
            .put(target)
            .header("x-entangle-request-id", format!("{name}-{value}"))
            .body(document)
            .send()
            .await
            .expect_status(200);
        assert_eq!(client.get(target).send().await.element(name), value, "{target}");
    }
    assert_eq!(client.get("/bkt?accelerate").send().await.element("Status"), "Suspended");

    let size = "x-amz-transition-default-minimum-object-size";
    let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    for value in ["varies_by_storage_class", "all_storage_classes_128K"] {
        assert_eq!(client.put("/bkt?lifecycle").header(size, value).body(rules).send().await.header(size), value);
        assert_eq!(client.get("/bkt?lifecycle").send().await.header(size), value);
    }
    client.put("/bkt?lifecycle").header(size, "other").body(rules).send().await.expect_error(400, "InvalidRequest");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_reports_the_region_that_it_was_created_with() {
    let (server, client) = Server::with_bucket().await;
    let constraint =
        "<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>";
    client.put("/west").body(constraint).send().await.expect_status(200);
    assert!(client.get("/west?location").send().await.text().contains(">eu-west-1<"));
    for (bucket, region) in [("west", "eu-west-1"), ("bkt", "us-east-1")] {
        assert_eq!(client.head(&format!("/{bucket}")).send().await.header("x-amz-bucket-region"), region);
        assert_eq!(client.get("/").query("bucket-region", region).send().await.elements("Name"), [bucket]);
    }
    server.stop().await;
}
