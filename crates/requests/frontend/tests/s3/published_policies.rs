//! Policies with the permissions that the manuals of applications ask for. Each is accepted, lets the application do its job in its
//! own bucket and nowhere else, and has a warning for every part without effect.

use serde_json::{Value, json};

use crate::policy_callers::document;
use crate::principals::{add_key, native, parse};
use crate::server::Server;

const BUCKET: &str = "arn:aws:s3:::bkt";
const OBJECTS: &str = "arn:aws:s3:::bkt/*";
const BOTH: &str = "arn:aws:s3:::bkt arn:aws:s3:::bkt/*";

/// The application, its statements as actions and resources, and the number of warnings. An action without a service is one of S3.
type Manual = (&'static str, &'static [(&'static str, &'static str)], usize);

#[rustfmt::skip]
const MANUALS: &[Manual] = &[
    ("Velero", &[
        ("ec2:CreateSnapshot ec2:CreateTags ec2:CreateVolume ec2:DeleteSnapshot ec2:DescribeSnapshots ec2:DescribeVolumes", "*"),
        ("AbortMultipartUpload DeleteObject GetObject ListMultipartUploadParts PutObject PutObjectTagging", OBJECTS),
        ("ListBucket", BUCKET),
    ], 6),
    ("Thanos", &[("DeleteObject GetObject ListBucket PutObject", BOTH)], 0),
    ("Mountpoint", &[("ListBucket", BUCKET), ("AbortMultipartUpload DeleteObject GetObject PutObject", OBJECTS)], 0),
    ("CNCF Distribution", &[
        ("GetBucketLocation ListBucket ListBucketMultipartUploads", BUCKET),
        ("AbortMultipartUpload DeleteObject GetObject ListMultipartUploadParts PutObject", OBJECTS),
    ], 0),
    ("Litestream, with an access point", &[
        ("GetBucketLocation ListBucket", "arn:aws:s3:eu-west-1:111122223333:accesspoint/db arn:aws:s3:::bkt"),
        ("DeleteObject GetObject PutObject", "arn:aws:s3:eu-west-1:111122223333:accesspoint/db/object/* arn:aws:s3:::bkt/*"),
    ], 2),
    ("Terragrunt", &[("dynamodb:*", "arn:aws:dynamodb:*:111122223333:table/locks*"), ("*", "arn:aws:s3:::bkt* arn:aws:s3:::bkt*/*")], 1),
    ("Terragrunt, with least privilege", &[
        ("CreateBucket GetBucketAcl GetBucketLogging GetBucketPolicy GetBucketVersioning ListBucket PutBucketLogging PutBucketPolicy", BUCKET),
        ("GetObject PutObject", OBJECTS),
        ("dynamodb:CreateTable dynamodb:DeleteItem dynamodb:DescribeTable dynamodb:GetItem dynamodb:PutItem", "arn:aws:dynamodb:*:*:table/locks"),
    ], 5),
    ("Medusa", &[
        ("DeleteObject GetObject GetObjectTorrent ListBucket PutAccelerateConfiguration PutObject ReplicateObject RestoreObject", BOTH),
        ("GetAccountPublicAccessBlock HeadBucket", "*"),
    ], 5),
    ("django-storages", &[("DeleteObject GetObject GetObjectAcl ListBucket PutObject PutObjectAcl", BOTH)], 0),
    ("rclone", &[("DeleteObject GetObject ListBucket PutObject PutObjectAcl", BOTH), ("ListAllMyBuckets", "arn:aws:s3:::*")], 0),
    ("clickhouse-backup", &[("GetBucketVersioning ListBucket", BUCKET), ("DeleteObject GetObject PutObject", OBJECTS)], 0),
];

fn policy(statements: &[(&str, &str)]) -> String {
    let action = |name: &str| if name.contains(':') { name.to_owned() } else { format!("s3:{name}") };
    let statement = |(actions, resources): &(&str, &str)| {
        let (actions, resources): (Vec<_>, Vec<_>) =
            (actions.split(' ').map(action).collect(), resources.split(' ').collect());
        json!({ "Effect": "Allow", "Action": actions, "Resource": resources })
    };
    document(&statements.iter().map(statement).collect::<Value>())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_policies_of_applications_work_as_their_manuals_have_them() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/other").send().await.expect_status(200);
    for (application, statements, warnings) in MANUALS {
        let key = add_key(&admin, "app", json!({ "policy": policy(statements) })).await;
        let mut statuses = Vec::new();
        for request in
            [key.put("/bkt/k").body("x"), key.get("/bkt/k"), key.get("/bkt"), key.put("/other/k"), key.get("/other")]
        {
            statuses.push(request.send().await.status);
        }
        assert_eq!(statuses, [200, 200, 200, 403, 403], "{application}");
        let check = json!({ "principal": "app", "action": "s3:ListBucket", "bucket": "bkt" });
        let result = parse(&native(&admin, "POST", "access-check", &check).send().await);
        assert_eq!(result["warnings"].as_array().unwrap().len(), *warnings, "{application}: {result}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_managed_policies_of_aws_give_full_and_read_only_access() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/bkt/k").send().await.expect_status(200);
    for (actions, put) in
        [("* s3-object-lambda:*", 200), ("Get* List* Describe* s3-object-lambda:Get* s3-object-lambda:List*", 403)]
    {
        let key = add_key(&admin, "app", json!({ "policy": policy(&[(actions, "*")]) })).await;
        key.get("/bkt/k").send().await.expect_status(200);
        key.put("/bkt/k").send().await.expect_status(put);
        key.get("/_entangle/v1/keys").send().await.expect_status(403);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_response_to_a_bucket_policy_has_its_warnings() {
    let (server, admin) = Server::with_bucket().await;
    let root = json!({ "AWS": "arn:aws:iam::111122223333:root" });
    let statement = json!({ "Effect": "Allow", "Principal": root, "Action": "s3:*", "Resource": [BUCKET, OBJECTS] });
    let put = admin.put("/bkt?policy").body(document(&statement)).send().await.expect_status(204);
    assert!(put.header("x-entangle-policy-warning").starts_with("Statement.Principal.AWS: "));
    add_key(&admin, "app", json!({})).await.get("/bkt").send().await.expect_status(403);
    server.stop().await;
}
