//! Any bytes as a request line and headers. Where our parser of simple requests accepts them, s3s must read the same request.
#![no_main]

use std::sync::{Arc, LazyLock, Mutex};

use futures::FutureExt as _;
use s3::fuzz::ObjectRequest;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3, S3Request, S3Response, S3Result, dto};
use s3wire::host::Domains;
use s3wire::request::{Address, Query, Resource, normalize};
use s3wire::summary::HeadSummary;

static DOMAINS: LazyLock<Domains> = LazyLock::new(|| Domains::new(&["s3.test".to_owned()]).expect("a valid domain"));
static SERVICE: LazyLock<S3Service> = LazyLock::new(|| {
    let mut builder = S3ServiceBuilder::new(Recorder);
    builder.set_host(DOMAINS.clone());
    builder.set_validation(s3wire::names::BucketNames);
    builder.build()
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Some(mut head) = head_of(bytes) else { return };
    let (address, query) = (Address::of(&head, &DOMAINS), Query::of(&head.uri));
    if normalize(&mut head, &query, None, "owner").is_err() || HeadSummary::of(&head.headers, None).is_err() {
        return;
    }
    let Some(ours) = s3::fuzz::simple(&head, address.host_bucket.as_deref()) else { return };
    assert_eq!(address.resource, Resource::Object);
    let recorded = Recorded::default();
    head.extensions.insert(recorded.clone());
    let response = SERVICE.call(http::Request::from_parts(head, Body::empty())).now_or_never();
    assert_eq!(*recorded.0.lock().expect("no panic"), Some(ours), "{response:?}");
});

/// The first line has the method and the target. Each further line is a header.
fn head_of(bytes: &[u8]) -> Option<http::request::Parts> {
    fn split(line: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
        let at = line.iter().position(|byte| *byte == separator)?;
        Some((&line[..at], line[at + 1..].trim_ascii()))
    }
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let (method, target) = split(lines.next()?, b' ')?;
    // The HTTP server has checked the length of the body before our parser runs.
    let headers =
        lines.filter_map(|line| split(line, b':')).filter(|(name, _)| !name.eq_ignore_ascii_case(b"content-length"));
    let request = http::Request::builder().method(method).uri(target);
    let request = headers.fold(request, |request, (name, value)| request.header(name, value));
    Some(request.body(()).ok()?.into_parts().0)
}

#[derive(Clone, Default)]
struct Recorded(Arc<Mutex<Option<ObjectRequest>>>);

/// Stores what s3s has parsed in the request's [`Recorded`].
struct Recorder;

fn record<T: Default>(extensions: &http::Extensions, parsed: ObjectRequest) -> S3Result<S3Response<T>> {
    *extensions.get::<Recorded>().expect("every request has it").0.lock().expect("no panic") = Some(parsed);
    Ok(S3Response::new(T::default()))
}

#[async_trait::async_trait]
impl S3 for Recorder {
    async fn get_object(&self, request: S3Request<dto::GetObjectInput>) -> S3Result<S3Response<dto::GetObjectOutput>> {
        let dto::GetObjectInput { bucket, key, .. } = request.input;
        record(&request.extensions, ObjectRequest { operation: "GetObject", bucket, key, metadata: None })
    }

    async fn head_object(
        &self,
        request: S3Request<dto::HeadObjectInput>,
    ) -> S3Result<S3Response<dto::HeadObjectOutput>> {
        let dto::HeadObjectInput { bucket, key, .. } = request.input;
        record(&request.extensions, ObjectRequest { operation: "HeadObject", bucket, key, metadata: None })
    }

    async fn put_object(&self, request: S3Request<dto::PutObjectInput>) -> S3Result<S3Response<dto::PutObjectOutput>> {
        let dto::PutObjectInput { bucket, key, metadata, .. } = request.input;
        record(&request.extensions, ObjectRequest { operation: "PutObject", bucket, key, metadata })
    }
}
