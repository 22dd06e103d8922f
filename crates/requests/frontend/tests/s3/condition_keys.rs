//! Every condition key, under a `Deny` and under an `Allow`: real requests of each operation, compared with `POST /access-check`.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use frontend::TrustedProxies;
use serde_json::{Value, json};
use testkit::issuer::Issuer;
use testkit::kms::KeyServer;

use crate::client::{Client, Payload, Request};
use crate::encryption::md5;
use crate::forms::form;
use crate::policy_callers::{document, set_policy};
use crate::principals::{SECRET, add_key, allow, native, parse, put_role, role_of_subjects, session, sts};
use crate::server::Server;

pub(crate) const EVERYONE: &str = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";
const SSE: &str = "x-amz-server-side-encryption";
/// The ETag of every object and part here, all of which are empty.
const ETAG: &str = "\"d41d8cd98f00b204e9800998ecf8427e\"";

const CREATIONS: &str = "PutObject CopyObject CreateMultipartUpload";
/// These see the settings of their upload.
const CONTINUATIONS: &str = "UploadPart UploadPartCopy CompleteMultipartUpload";
const FORM: &str = "PostObject";
const ACLS: &str = "PostObject PutObject CopyObject CreateMultipartUpload PutObjectAcl PutBucketAcl CreateBucket";
const LISTINGS: &str = "ListObjects ListObjectsV2 ListObjectVersions ListMultipartUploads";
const OF_VERSIONS: &str = "GetObject HeadObject GetObjectAcl GetObjectAttributes GetObjectTagging GetObjectLegalHold PutObjectAcl \
                           PutObjectTagging PutObjectLegalHold DeleteObjectTagging DeleteObject DeleteObjects GetObjectRetention \
                           PutObjectRetention";
const OTHERS: &str = "ListParts AbortMultipartUpload HeadBucket GetBucketLocation GetBucketAcl GetBucketVersioning PutBucketAcl \
                      PutBucketTagging DeleteBucketCors CreateBucket ListBuckets";

/// Operations that are sent without the document or the setting that they need, so that any outcome but a denial counts as allowed.
/// The verb in a name gives the method.
const BARE: [(&str, &str, &str); 27] = [
    ("Get Put", "BucketAccelerateConfiguration", "/bkt?accelerate"),
    ("Get", "BucketAnalyticsConfiguration", "/bkt?analytics&id=a"),
    ("List", "BucketAnalyticsConfigurations", "/bkt?analytics"),
    ("Get Put", "BucketCors", "/bkt?cors"),
    ("Get Put Delete", "BucketEncryption", "/bkt?encryption"),
    ("Get", "BucketIntelligentTieringConfiguration", "/bkt?intelligent-tiering&id=a"),
    ("List", "BucketIntelligentTieringConfigurations", "/bkt?intelligent-tiering"),
    ("Get", "BucketInventoryConfiguration", "/bkt?inventory&id=a"),
    ("List", "BucketInventoryConfigurations", "/bkt?inventory"),
    ("Delete", "BucketLifecycle", "/bkt?lifecycle"),
    ("Get Put", "BucketLifecycleConfiguration", "/bkt?lifecycle"),
    ("Get Put", "BucketLogging", "/bkt?logging"),
    ("Get", "BucketMetricsConfiguration", "/bkt?metrics&id=a"),
    ("List", "BucketMetricsConfigurations", "/bkt?metrics"),
    ("Get Put", "BucketNotificationConfiguration", "/bkt?notification"),
    ("Get Put Delete", "BucketOwnershipControls", "/bkt?ownershipControls"),
    ("Get Put Delete", "BucketPolicy", "/bkt?policy"),
    ("Get", "BucketPolicyStatus", "/bkt?policyStatus"),
    ("Get Put Delete", "BucketReplication", "/bkt?replication"),
    ("Get Put", "BucketRequestPayment", "/bkt?requestPayment"),
    ("Get Delete", "BucketTagging", "/bkt?tagging"),
    ("Put", "BucketVersioning", "/bkt?versioning"),
    ("Get Put Delete", "BucketWebsite", "/bkt?website"),
    ("Get Put", "ObjectLockConfiguration", "/bkt?object-lock"),
    ("Get Put", "ObjectRetention", "PATH?retention"),
    ("Get Put Delete", "PublicAccessBlock", "/bkt?publicAccessBlock"),
    ("Delete", "Bucket", "/bkt"),
];

/// The name, the method and the target of each operation in [`BARE`].
fn bare() -> impl Iterator<Item = (String, &'static str, &'static str)> {
    let method = |verb| match verb {
        "Put" => "PUT",
        "Delete" => "DELETE",
        _ => "GET",
    };
    BARE.into_iter().flat_map(move |(verbs, subject, target)| {
        verbs.split(' ').map(move |verb| (format!("{verb}{subject}"), method(verb), target))
    })
}

/// A condition key, and requests in which it has a known value.
#[derive(Clone, Default)]
struct Case {
    key: String,
    /// An operator, a policy value for which it holds, and one for which it does not.
    test: [String; 3],
    operations: String,
    headers: Vec<(String, String)>,
    parameter: Option<(&'static str, &'static str)>,
    /// What `keys check` is told.
    context: Vec<(String, String)>,
}

impl Case {
    fn new(key: &str, test: [&str; 3], operations: &[&str]) -> Self {
        Self { key: key.to_owned(), test: test.map(str::to_owned), operations: operations.join(" "), ..Self::default() }
    }

    /// A key whose value is that of a header.
    fn of_header(name: &str, value: &str, operations: &[&str]) -> Self {
        let key = format!("s3:{name}");
        Self::new(&key, ["StringEquals", value, "other"], operations).header(name, value).told(&key, value)
    }

    fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    fn told(mut self, key: &str, value: &str) -> Self {
        self.context.push((key.to_owned(), value.to_owned()));
        self
    }

    /// A form of the key `app`, with the headers as fields.
    fn form(&self, client: &Client, key: &str) -> Request {
        let mut fields: Vec<(&str, &str)> = self.headers.iter().map(|(name, value)| (&**name, &**value)).collect();
        fields.push(("key", key));
        let mut conditions = vec![json!({ "bucket": "bkt" })];
        conditions.extend(fields.iter().map(|(name, value)| json!({ *name: value })));
        let policy =
            BASE64.encode(json!({ "expiration": "2999-01-01T00:00:00Z", "conditions": conditions }).to_string());
        let secret = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
        let signature = BASE64.encode(hmac::sign(&secret, policy.as_bytes()));
        fields.extend([("AWSAccessKeyId", "app"), ("policy", &policy), ("signature", &signature)]);
        Self::default().apply(form(client, &fields, b""))
    }

    fn apply(&self, request: Request) -> Request {
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let request = self.parameter.iter().fold(request, |request, (name, value)| request.query(name, value));
        request.unsigned_header("x-forwarded-proto", "https").unsigned_header("x-forwarded-for", "192.0.2.7")
    }
}

/// Keys that every request has.
fn general_cases(account: &str) -> Vec<Case> {
    let bare = bare().map(|(name, ..)| name).collect::<Vec<_>>().join(" ");
    let all = [CREATIONS, CONTINUATIONS, LISTINGS, OF_VERSIONS, OTHERS, &bare];
    let text = |key: &str, value: &str| Case::new(key, ["StringEquals", value, "other"], &all);
    let hash = "UNSIGNED-PAYLOAD";
    vec![
        Case::new("aws:SourceIp", ["IpAddress", "192.0.2.0/24", "127.0.0.0/8"], &all),
        Case::new("aws:SecureTransport", ["Bool", "true", "false"], &all),
        Case::new("s3:TlsVersion", ["NumericGreaterThan", "1.1", "1.3"], &all),
        Case::new("aws:CurrentTime", ["DateGreaterThan", "2020-01-01", "2999-01-01"], &all),
        Case::new("aws:EpochTime", ["NumericGreaterThan", "1", "99999999999"], &all),
        Case::new("aws:PrincipalIsAWSService", ["Bool", "false", "true"], &all),
        Case::new("aws:ViaAWSService", ["Bool", "false", "true"], &all),
        text("aws:Referer", "https://shop").header("referer", "https://shop").told("aws:Referer", "https://shop"),
        text("aws:UserAgent", "tool").header("user-agent", "tool").told("aws:UserAgent", "tool"),
        text("aws:username", "app"),
        text("aws:userid", "app"),
        text("aws:PrincipalArn", &format!("arn:aws:iam::{account}:user/app")),
        text("aws:PrincipalType", "User"),
        text("aws:PrincipalAccount", account),
        text("aws:ResourceAccount", account),
        text("s3:ResourceAccount", account),
        text("s3:signatureversion", "AWS4-HMAC-SHA256"),
        text("s3:authType", "REST-HEADER"),
        text("s3:x-amz-content-sha256", hash).told("s3:x-amz-content-sha256", hash),
        text("jwt:sub", "repo:shop/web").told("jwt:sub", "repo:shop/web"),
    ]
}

/// Keys of some operations.
fn particular_cases(owner: &str) -> Vec<Case> {
    let uploads = [CREATIONS, CONTINUATIONS, FORM];
    let listing = |name, value| {
        let key = format!("s3:{name}");
        let case = Case::new(&key, ["StringEquals", value, "9"], &[LISTINGS]).told(&key, value);
        Case { parameter: Some((name, value)), ..case }
    };
    let tagged = |key: &str, test| {
        let case = Case::new(key, test, &[CREATIONS, CONTINUATIONS, FORM, "PutObjectTagging"]);
        case.header("x-amz-tagging", "scan=clean").told("s3:RequestObjectTag/scan", "clean")
    };
    let owner = format!("id={owner}");
    let grant = |name: &str, value: &str| Case::of_header(&format!("x-amz-grant-{name}"), value, &[ACLS]);
    let customer = Case::of_header(
        &format!("{SSE}-customer-algorithm"),
        "AES256",
        &[CREATIONS, CONTINUATIONS, FORM, "GetObject HeadObject"],
    )
    .header(&format!("{SSE}-customer-key"), &BASE64.encode([7; 32]))
    .header(&format!("{SSE}-customer-key-md5"), &BASE64.encode(md5(&[7; 32])));
    vec![
        Case::of_header(
            "if-match",
            ETAG,
            &["PutObject CopyObject CompleteMultipartUpload GetObject HeadObject DeleteObject DeleteObjects"],
        ),
        Case::of_header("if-none-match", "*", &[FORM, "PutObject CopyObject CompleteMultipartUpload"]),
        Case::of_header("x-amz-acl", "public-read", &[ACLS]),
        Case::new("s3:x-amz-acl", ["StringEquals", "public-read", "private"], &[ACLS])
            .header("x-amz-grant-read", EVERYONE)
            .told("s3:x-amz-grant-read", EVERYONE),
        grant("read", EVERYONE),
        grant("write", EVERYONE).header("x-amz-grant-read", EVERYONE).told("s3:x-amz-grant-read", EVERYONE),
        grant("read-acp", &owner),
        grant("write-acp", &owner),
        grant("full-control", &owner),
        Case::new("s3:x-amz-copy-source", ["StringEquals", "bkt/source", "bkt/other"], &["CopyObject UploadPartCopy"])
            .told("s3:x-amz-copy-source", "/bkt/%73ource"),
        Case::of_header("x-amz-metadata-directive", "REPLACE", &["CopyObject"])
            .told("s3:x-amz-copy-source", "bkt/source"),
        Case::of_header("x-amz-object-ownership", "ObjectWriter", &["CreateBucket"]),
        Case::of_header(SSE, "AES256", &uploads),
        Case::of_header(&format!("{SSE}-aws-kms-key-id"), "red", &uploads).header(SSE, "aws:kms"),
        customer,
        Case::of_header("x-amz-storage-class", "STANDARD_IA", &uploads),
        Case::of_header("x-amz-website-redirect-location", "/there", &[CREATIONS, FORM]),
        Case::new("s3:authType", ["StringEquals", "POST", "REST-HEADER"], &[FORM]).told("s3:authType", "POST"),
        Case::new("s3:signatureversion", ["StringEquals", "AWS", "AWS4-HMAC-SHA256"], &[FORM])
            .told("s3:signatureversion", "AWS"),
        listing("prefix", "in/"),
        listing("delimiter", "/"),
        listing("max-keys", "5"),
        Case::new("s3:VersionId", ["StringLike", "?*", "null"], &[OF_VERSIONS]),
        Case::new(
            "s3:ObjectCreationOperation",
            ["Bool", "true", "false"],
            &["PutObject CopyObject CompleteMultipartUpload"],
        ),
        Case::new(
            "s3:ObjectCreationOperation",
            ["Bool", "false", "true"],
            &["CreateMultipartUpload UploadPart UploadPartCopy"],
        ),
        Case::new(
            "s3:ExistingObjectTag/COLOUR",
            ["StringEquals", "blue", "red"],
            &[OF_VERSIONS, "PutObject CopyObject"],
        ),
        tagged("s3:RequestObjectTag/Scan", ["StringEquals", "clean", "dirty"]),
        tagged("s3:RequestObjectTagKeys", ["ForAnyValue:StringEquals", "scan", "other"]),
    ]
}

/// A node with a key and a role whose policies the cases replace.
struct Bench {
    server: Server,
    admin: Client,
    app: Client,
    job: Client,
    issuer: Issuer,
    _keys: KeyServer,
    /// Makes names unique.
    count: usize,
}

impl Bench {
    async fn start() -> Self {
        let (keys, issuer) = (KeyServer::start(), Issuer::start(&[1]).await);
        let trusted = TrustedProxies::parse("127.0.0.1").unwrap();
        let server =
            Server::start_with_key_service(Some(keys.service()), |config| config.trusted_proxies = trusted).await;
        let admin = server.client();
        admin.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
        admin.put("/bkt/source").send().await.expect_status(200);
        native(&admin, "PUT", "kms-keys/red", &json!({})).send().await.expect_status(200);
        let app = add_key(&admin, "app", allow("read:s3://bkt")).await;
        put_role(&admin, "ci", role_of_subjects(&issuer)).await;
        let token = issuer.token(("EdDSA", 1, 1), &json!({}));
        let parameters = [("RoleArn", "ci"), ("RoleSessionName", "job"), ("WebIdentityToken", &token)];
        let job = session(&admin, sts(&admin, "AssumeRoleWithWebIdentity", &parameters).anonymous().send().await);
        Self { server, admin, app, job, issuer, _keys: keys, count: 0 }
    }

    /// An `Allow` is in the caller's policy. A `Deny` is in the bucket's, unless the operation is outside buckets.
    async fn set_policies(&self, effect: &str, condition: &Value) {
        let source = "arn:aws:s3:::bkt/source";
        let mut own = vec![json!({ "Effect": "Allow", "Action": "s3:*", "Resource": source })];
        if effect == "Allow" {
            own.push(json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": condition }));
            self.admin.delete("/bkt?policy").send().await.expect_status(204);
        } else {
            own.push(json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*" }));
            let outside = ["s3:CreateBucket", "s3:ListAllMyBuckets"];
            own.push(json!({ "Effect": "Deny", "Action": outside, "Resource": "*", "Condition": condition }));
            let callers = json!({ "AWS": ["app", "arn:aws:iam:::role/ci"] });
            let denial = json!({ "Effect": "Deny", "Principal": callers, "Action": "s3:*", "NotResource": source, "Condition": condition });
            set_policy(&self.admin, &denial).await;
        }
        let rights = json!({ "policy": document(&json!(own)) });
        native(&self.admin, "PUT", "keys/app", &json!({ "rights": rights })).send().await.expect_status(200);
        let mut role = role_of_subjects(&self.issuer);
        role["rights"] = rights;
        put_role(&self.admin, "ci", role).await;
    }

    /// Creates what an operation needs. Returns its request, and the same as a question.
    async fn prepare(&mut self, case: &Case, operation: &str) -> (Request, Value) {
        self.count += 1;
        let is_job = case.key == "jwt:sub";
        let (client, name) = (if is_job { &self.job } else { &self.app }, format!("new-{}", self.count));
        let path = format!("/bkt/{name}");
        let mut context = json!({ "aws:SecureTransport": "true", "aws:SourceIp": "192.0.2.7" });
        case.context.iter().for_each(|(key, value)| context[key] = json!(value));
        let principal = if is_job { "role/ci/job" } else { "app" };
        let mut question =
            json!({ "principal": principal, "action": operation, "bucket": "bkt", "key": name, "context": context });
        if operation == FORM {
            question["action"] = json!("PutObject");
            return (case.form(client, &name), question);
        }
        // An upload has the case's settings, and its parts repeat only a customer's key.
        let is_for_parts = |name: &str| name.contains("-customer-") || !name.starts_with("x-amz-");
        let only = |wanted: &dyn Fn(&str) -> bool| Case {
            headers: case.headers.iter().filter(|(name, _)| wanted(name)).cloned().collect(),
            ..case.clone()
        };
        let with_key = only(&|name| name.contains("-customer-"));
        let mut version = String::new();
        if has(OF_VERSIONS, operation) || case.key == "s3:if-match" || case.key.starts_with("s3:ExistingObjectTag") {
            let put = self
                .admin
                .put(&path)
                .header("x-amz-tagging", "colour=blue")
                .header("x-amz-object-lock-legal-hold", "OFF");
            with_key.apply(put).send().await.expect_status(200).header("x-amz-version-id").clone_into(&mut version);
        }
        let (mut upload, mut etag, mut sent) = (String::new(), String::new(), case.clone());
        if has(CONTINUATIONS, operation) || has("ListParts AbortMultipartUpload", operation) {
            let create = only(&|name| name.starts_with("x-amz-")).apply(self.admin.post(&format!("{path}?uploads")));
            (upload, sent) = (create.send().await.expect_status(200).element("UploadId"), only(&is_for_parts));
        }
        if operation == "CompleteMultipartUpload" {
            let part = with_key.apply(self.admin.put(&format!("{path}?partNumber=1&uploadId={upload}")));
            part.send().await.expect_status(200).header("etag").clone_into(&mut etag);
        }
        let (method, target) = route(operation);
        let mut request =
            client.request(method, &target.replace("PATH", &path).replace("NAME", &name).replace("UPLOAD", &upload));
        if !target.starts_with("PATH") && operation != "DeleteObjects" {
            question["key"] = json!("");
        }
        let mut item = format!("<Key>{name}</Key>");
        if case.key == "s3:VersionId" {
            question["version_id"] = json!(version);
            item += &format!("<VersionId>{version}</VersionId>");
            request = if operation == "DeleteObjects" { request } else { request.query("versionId", &version) };
        }
        let names_acl = case.headers.iter().any(|(name, _)| name == "x-amz-acl" || name.starts_with("x-amz-grant-"));
        let request = match operation {
            "CopyObject" => request.header("x-amz-copy-source", "bkt/source").header("x-amz-tagging-directive", "REPLACE").header("x-amz-metadata-directive", "REPLACE"),
            "UploadPartCopy" => request.header("x-amz-copy-source", "bkt/source"),
            "CompleteMultipartUpload" => request.body(format!(
                "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
            )),
            "DeleteObjects" => {
                if case.key == "s3:if-match" {
                    (item, sent) = (format!("{item}<ETag>{ETAG}</ETag>"), Case::default());
                }
                request.body(format!("<Delete><Object>{item}</Object></Delete>"))
            }
            "PutObjectTagging" | "PutBucketTagging" => {
                request.body("<Tagging><TagSet><Tag><Key>scan</Key><Value>clean</Value></Tag></TagSet></Tagging>")
            }
            "PutObjectLegalHold" => request.body("<LegalHold><Status>OFF</Status></LegalHold>"),
            "GetObjectAttributes" => request.header("x-amz-object-attributes", "ETag"),
            "PutObjectAcl" | "PutBucketAcl" if !names_acl => request.header("x-amz-acl", "private"),
            "CreateBucket" | "ListBuckets" => {
                question["bucket"] = json!(if operation == "CreateBucket" { &name } else { "" });
                request
            }
            _ => request,
        };
        (sent.apply(request).payload(Payload::Unsigned), question)
    }

    async fn run(&mut self, case: &Case) {
        let [operator, matching, other] = &case.test;
        for (effect, value) in [("Allow", matching), ("Allow", other), ("Deny", matching), ("Deny", other)] {
            self.set_policies(effect, &json!({ operator: { &case.key: value } })).await;
            let is_allowed = (effect == "Allow") == (value == matching);
            // The list of buckets needs no allowance.
            let operations =
                case.operations.split_whitespace().filter(|name| *name != "ListBuckets" || effect == "Deny");
            for operation in operations {
                let (request, question) = self.prepare(case, operation).await;
                let what = format!("{operation} under {effect} if {} {operator} {value}", case.key);
                let checked =
                    parse(&native(&self.admin, "POST", "access-check", &question).send().await.expect_status(200));
                assert_eq!(checked["allowed"], is_allowed, "the check of {what}: {checked}");
                let response = request.send().await;
                let is_denied = response.status == 403 || response.element("Code") == "AccessDenied";
                let has_succeeded = (response.status < 300 && response.element("Code").is_empty())
                    || (bare().any(|(name, ..)| name == operation) && !is_denied && response.status < 500);
                assert!(
                    if is_allowed { has_succeeded } else { is_denied },
                    "{what}: {} {}",
                    response.status,
                    response.text()
                );
                if operation == "PutBucketAcl" && names_public_acl(case) {
                    self.admin.put("/bkt?acl").header("x-amz-acl", "private").send().await.expect_status(200);
                }
            }
        }
    }

    async fn identifiers(&self) -> (String, String) {
        let account = sts(&self.admin, "GetCallerIdentity", &[]).send().await.element("Account");
        (account, self.admin.get("/bkt?acl").send().await.element("ID"))
    }
}

fn names_public_acl(case: &Case) -> bool {
    case.headers.iter().any(|(_, value)| value == EVERYONE || value == "public-read")
}

fn has(list: &str, operation: &str) -> bool {
    list.split_whitespace().any(|name| name == operation)
}

fn route(operation: &str) -> (&'static str, &'static str) {
    match operation {
        "PutObject" | "CopyObject" => ("PUT", "PATH"),
        "GetObject" => ("GET", "PATH"),
        "HeadObject" => ("HEAD", "PATH"),
        "DeleteObject" => ("DELETE", "PATH"),
        "DeleteObjects" => ("POST", "/bkt?delete"),
        "CreateMultipartUpload" => ("POST", "PATH?uploads"),
        "UploadPart" | "UploadPartCopy" => ("PUT", "PATH?partNumber=1&uploadId=UPLOAD"),
        "CompleteMultipartUpload" => ("POST", "PATH?uploadId=UPLOAD"),
        "ListParts" => ("GET", "PATH?uploadId=UPLOAD"),
        "AbortMultipartUpload" => ("DELETE", "PATH?uploadId=UPLOAD"),
        "GetObjectAcl" => ("GET", "PATH?acl"),
        "PutObjectAcl" => ("PUT", "PATH?acl"),
        "GetObjectAttributes" => ("GET", "PATH?attributes"),
        "GetObjectTagging" => ("GET", "PATH?tagging"),
        "PutObjectTagging" => ("PUT", "PATH?tagging"),
        "DeleteObjectTagging" => ("DELETE", "PATH?tagging"),
        "GetObjectLegalHold" => ("GET", "PATH?legal-hold"),
        "PutObjectLegalHold" => ("PUT", "PATH?legal-hold"),
        "ListObjects" => ("GET", "/bkt?marker=z"),
        "ListObjectsV2" => ("GET", "/bkt?list-type=2&start-after=z"),
        "ListObjectVersions" => ("GET", "/bkt?versions&key-marker=z"),
        "ListMultipartUploads" => ("GET", "/bkt?uploads&key-marker=z"),
        "HeadBucket" => ("HEAD", "/bkt"),
        "GetBucketLocation" => ("GET", "/bkt?location"),
        "GetBucketAcl" => ("GET", "/bkt?acl"),
        "PutBucketAcl" => ("PUT", "/bkt?acl"),
        "GetBucketVersioning" => ("GET", "/bkt?versioning"),
        "PutBucketTagging" => ("PUT", "/bkt?tagging"),
        "DeleteBucketCors" => ("DELETE", "/bkt?cors"),
        "CreateBucket" => ("PUT", "/NAME"),
        "ListBuckets" => ("GET", "/?max-buckets=1"),
        _ => bare().find(|(name, ..)| name == operation).map(|(_, method, target)| (method, target)).unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_particular_operations_bind_them() {
    let mut bench = Bench::start().await;
    for case in particular_cases(&bench.identifiers().await.1) {
        bench.run(&case).await;
    }
    bench.server.stop().await;
}

/// Each key gets every tenth operation, and each operation two keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_general_keys_bind_a_sample_of_operations() {
    let mut bench = Bench::start().await;
    for (index, case) in general_cases(&bench.identifiers().await.0).into_iter().enumerate() {
        let operations: Vec<_> = case.operations.split_whitespace().skip(index % 10).step_by(10).collect();
        bench.run(&Case { operations: operations.join(" "), ..case.clone() }).await;
    }
    bench.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "sends about 15,000 requests"]
async fn the_general_keys_bind_every_operation() {
    let mut bench = Bench::start().await;
    for case in general_cases(&bench.identifiers().await.0) {
        bench.run(&case).await;
    }
    bench.server.stop().await;
}

#[test]
fn every_key_that_policies_accept_has_a_case() {
    let cases = [general_cases(""), particular_cases("")].concat();
    let tested: Vec<_> = cases.iter().map(|case| case.key.split('/').next().unwrap().to_ascii_lowercase()).collect();
    let source = include_str!("../../../access/src/policy/key.rs");
    let between = |start: &str, end: &str| source.split_once(start).unwrap().1.split_once(end).unwrap().0;
    let quoted = |text: &'static str| text.split('"').skip(1).step_by(2);
    let of_headers = quoted(between("const HEADER_KEYS", "];\n")).map(|name| format!("s3:{name}"));
    let named = quoted(between("fn named(", "fn kind(")).filter(|name| name.contains(':') && !name.ends_with(':'));
    let accepted: Vec<_> = of_headers.chain(named.map(str::to_owned)).collect();
    assert!(accepted.len() > 40, "{accepted:?}");
    for key in accepted {
        assert!(tested.contains(&key), "{key} has no case");
    }
}

#[test]
fn every_operation_that_has_an_action_is_tested() {
    let source = include_str!("../../../access/src/operation.rs").split_once("_ => return None").unwrap().0;
    let tested = general_cases("").remove(0).operations;
    let operations: Vec<_> = source.split('"').skip(1).step_by(2).collect();
    assert!(operations.len() > 70 && operations.iter().all(|name| ::access::has_policy_action(name)), "{operations:?}");
    for operation in operations {
        assert!(has(&tested, operation), "{operation} is not tested");
    }
}
