//! Browser form uploads (POST Object). The fields are read and checked against their signed policy; the request then continues as the
//! PutObject that the fields describe, with the file as its streamed body.

mod policy;

use std::ops::RangeInclusive;

use access::auth::{Authenticator, Caller};
use access::documents;
use async_recursion::async_recursion as boxed;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::header::{
    CONTENT_LENGTH, CONTENT_TYPE, ETAG, HOST, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, LOCATION, REFERER,
    USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
pub(crate) use policy::FormPolicy;
use quick_xml::escape::partial_escape;
use s3s::dto::Tagging;
use s3s::{Body, S3Error, S3Result, s3_error};
use s3wire::body::{Form, FormParser, Payload};
use s3wire::error;
use s3wire::request::{Address, PATH_ESCAPES, QUERY_ESCAPES, Query, Resource, dates, host, xml};
use s3wire::signature::Signer;
use types::limits::{KEY_LEN_MAX, PUT_LEN_MAX};

use crate::accepted;

/// Fields that become headers of the same name; one that ends in `-` is a prefix.
const HEADER_FIELDS: [&str; 20] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-checksum-",
    "x-amz-expected-bucket-owner",
    "x-amz-grant-",
    "x-amz-meta-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// A form whose fields were accepted.
pub struct Upload {
    /// Who signed the form's policy; `None` for an anonymous form.
    pub signer: Option<(Signer, Caller)>,
    /// The content of the file, still unread.
    pub file: Payload,
    /// The response that the form asks for.
    pub success: Success,
}

/// How the form wants a successful upload to be reported.
pub struct Success {
    bucket: String,
    key: String,
    /// The URL of the object.
    location: String,
    redirect: Option<String>,
    status: StatusCode,
}

/// Returns the parser for the body if the request is a form upload.
pub fn parser(head: &Parts, address: &Address, query: &Query) -> S3Result<Option<FormParser>> {
    if head.method != Method::POST || address.resource != Resource::Bucket || query.get("delete").is_some() {
        return Ok(None);
    }
    let content_type = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let parser = content_type.filter(|text| FormParser::is_form(text)).map(FormParser::new);
    parser.transpose().map_err(|reason| error::fault(&reason.into()))
}

/// Reads and checks the fields, and rewrites `head` into the equivalent PutObject.
#[boxed]
pub async fn accept(
    head: &mut Parts,
    address: &Address,
    (mut parser, mut payload): (FormParser, Payload),
    authenticator: &Authenticator,
    scheme: &str,
) -> S3Result<Upload> {
    let form = payload.read_fields(&mut parser).await.map_err(|fault| error::fault(&fault))?;
    let in_path = || percent_decode_str(head.uri.path().trim_matches('/')).decode_utf8_lossy().into_owned();
    let bucket = address.host_bucket.clone().unwrap_or_else(in_path);
    let fields = resolve(form, &bucket)?;
    let field = |name: &str| fields.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str());
    let key = field("key").filter(|key| !key.is_empty()).ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "Bucket POST must contain a field named 'key'. If it is specified, please check the order of the fields."
        )
    })?;
    let signer = authenticator.verify_form(&fields).await?;
    let length = field("policy").map_or(Ok(0..=PUT_LEN_MAX), |policy| check_policy(policy, &fields))?;
    if key.len() > KEY_LEN_MAX {
        return Err(s3_error!(KeyTooLongError));
    }
    let prefix = if address.host_bucket.is_some() { "" } else { head.uri.path().trim_end_matches('/') };
    let path = format!("{prefix}/{}", utf8_percent_encode(key, PATH_ESCAPES));
    let authority = host(head).unwrap_or("localhost").to_owned();
    let redirect = field("success_action_redirect").or_else(|| field("redirect"));
    let success = Success {
        location: format!("{scheme}://{authority}{path}"),
        redirect: redirect.filter(|url| is_web_url(url)).map(str::to_owned),
        status: match field("success_action_status") {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        },
        key: key.to_owned(),
        bucket,
    };
    // The policy does not cover the headers of the POST, so they must not reach the operation.
    let mut headers = headers_of(&fields)?;
    // A condition can only prevent the write, and one in the form takes precedence.
    for name in [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE] {
        if let Some(value) = head.headers.get(&name) {
            headers.entry(name).or_insert_with(|| value.clone());
        }
    }
    let passes = |name: &HeaderName| [REFERER, USER_AGENT].contains(name) || name.as_str().starts_with("x-entangle-");
    headers.extend(
        head.headers.iter().filter(|(name, _)| passes(name)).map(|(name, value)| (name.clone(), value.clone())),
    );
    headers.extend(HeaderValue::try_from(authority).ok().map(|authority| (HOST, authority)));
    (head.method, head.headers) = (Method::PUT, headers);
    head.uri = Uri::try_from(path).map_err(|_| s3_error!(InvalidURI))?;
    Ok(Upload { signer, file: payload.into_file(parser, length), success })
}

/// The key that a form uploads to, for routing. [`accept`] checks it.
#[must_use]
pub fn key_of(mut form: Form) -> Option<String> {
    form.fields.retain(|(name, _)| name == "key");
    resolve(form, "").ok()?.pop().filter(|(name, _)| name == "key").map(|(_, key)| key)
}

/// The fields as the policy sees them: one value for each name, `${filename}` replaced, and the bucket of the URL.
fn resolve(form: Form, bucket: &str) -> S3Result<Vec<(String, String)>> {
    const VARIABLE: &str = "${filename}";
    let mut fields = vec![("bucket".to_owned(), bucket.to_owned())];
    for (name, value) in form.fields {
        if value.matches(VARIABLE).count() * form.file_name.len() > 8 * KEY_LEN_MAX {
            return Err(s3_error!(InvalidArgument, "A field is too long once the file name is filled in."));
        }
        let value = value.replace(VARIABLE, &form.file_name);
        match fields.iter_mut().find(|(found, _)| *found == name) {
            None => fields.push((name, value)),
            Some((_, first)) if name == "bucket" && *first == value => {}
            Some(_) if name == "bucket" => {
                return Err(s3_error!(AccessDenied, "The bucket field names a different bucket than the URL."));
            }
            Some(_) if name == "key" => {
                return Err(s3_error!(InvalidArgument, "POST only supports one key per request."));
            }
            Some((_, first)) => *first = format!("{first},{value}"),
        }
    }
    Ok(fields)
}

/// Returns the sizes that the policy allows for the file.
fn check_policy(encoded: &str, fields: &[(String, String)]) -> S3Result<RangeInclusive<u64>> {
    // Some encoders break Base64 into lines.
    let text = BASE64.decode(encoded.split_ascii_whitespace().collect::<String>()).unwrap_or_default();
    let policy = FormPolicy::parse(&text).map_err(|reason| s3_error!(InvalidPolicyDocument, "{reason}"))?;
    policy.check(fields, dates::now_secs()).map_err(|reason| s3_error!(AccessDenied, "{reason}"))?;
    Ok(policy.length)
}

fn headers_of(fields: &[(String, String)]) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        let is_header = |known: &&str| name == known || (known.ends_with('-') && name.starts_with(known));
        let (header, value) = match name.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" if !value.is_empty() => ("x-amz-tagging", tags_as_query(value)?),
            name if HEADER_FIELDS.iter().any(is_header) => (name, value.clone()),
            _ if value.is_empty() => continue,
            name => {
                accepted::headers::check_one("PutObject", name, value.as_bytes())?;
                continue;
            }
        };
        let pair = HeaderName::try_from(header).ok().zip(HeaderValue::try_from(value).ok());
        let (header, value) =
            pair.ok_or_else(|| s3_error!(InvalidArgument, "A field cannot be stored as a header."))?;
        headers.append(header, value);
    }
    Ok(headers)
}

/// The `tagging` field is an XML document; the header is a query string.
fn tags_as_query(document: &str) -> S3Result<String> {
    let document = xml::normalize(&document.to_owned().into()).map_err(|reason| s3_error!(MalformedXML, "{reason}"))?;
    let Tagging { tag_set } = documents::read(&document).map_err(|_| s3_error!(MalformedXML))?;
    let pairs = tag_set.into_iter().map(|tag| tag.key.zip(tag.value).ok_or_else(|| s3_error!(MalformedXML)));
    let pairs = pairs.collect::<Result<Vec<_>, S3Error>>()?;
    Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
}

/// AWS ignores a redirect that it cannot interpret.
fn is_web_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

impl Success {
    /// Turns the response of the PutObject into that of the form. Errors stay as they are.
    pub fn respond(self, mut response: Response<Body>) -> Response<Body> {
        if !response.status().is_success() {
            return response;
        }
        let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned();
        let Self { bucket, key, mut location, redirect, mut status } = self;
        if let Some(url) = redirect {
            let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
            let separator = if url.contains('?') { '&' } else { '?' };
            let [key, etag] = [&key, &etag].map(|text| utf8_percent_encode(text, QUERY_ESCAPES));
            location = format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}");
            status = StatusCode::SEE_OTHER;
        } else if status == StatusCode::CREATED {
            let [location, key] = [&location, &key].map(partial_escape);
            *response.body_mut() = Body::from(format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse><Location>{location}</Location>\
                 <Bucket>{bucket}</Bucket><Key>{key}</Key><ETag>{etag}</ETag></PostResponse>"
            ));
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        *response.status_mut() = status;
        response.headers_mut().remove(CONTENT_LENGTH);
        response.headers_mut().extend(HeaderValue::try_from(location).ok().map(|location| (LOCATION, location)));
        response
    }
}
