//! The S3 requests of a race, and what their answers say.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use client::{Client, Error, List, Request, Response};
use http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use md5::{Digest as _, Md5};

use super::Op;
use super::judge::{State, Told};

const ANSWER_LEN_MAX: usize = 1 << 20;

/// What a contender needs was made: one request is left, which has the condition.
#[derive(Clone)]
pub(super) struct Ready {
    request: Request,
    pub(super) op: Op,
    /// What stands there if it wins.
    pub(super) leaves: State,
}

impl Ready {
    /// A delete needs nothing.
    pub(super) fn delete(place: Place<'_>) -> Self {
        Self { request: Request::new(Method::DELETE, place.path()), op: Op::Delete, leaves: None }
    }

    /// The request under the condition that `before` stands there.
    pub(super) fn under(&self, before: &State) -> Result<Request, Error> {
        let request = self.request.clone();
        Ok(match before {
            None => request.header(IF_NONE_MATCH, HeaderValue::from_static("*")),
            Some(etag) => request.header(IF_MATCH, value(etag)?),
        })
    }
}

/// A name within the bucket, and the bucket.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) bucket: &'a str,
    pub(super) key: &'a str,
}

impl Place<'_> {
    fn path(&self) -> String {
        format!("/{}/{}", self.bucket, self.key)
    }
}

/// Makes what a contender needs; `source` is a key that nobody else uses.
pub(super) async fn prepare(
    client: &Client,
    op: Op,
    place: Place<'_>,
    source: &str,
    body: &Bytes,
) -> Result<Ready, Error> {
    let (request, leaves) = match op {
        Op::Put => (Request::new(Method::PUT, place.path()).body(body.clone()), Some(etag_of(body))),
        Op::Delete => return Ok(Ready::delete(place)),
        Op::Copy => {
            let from = format!("/{}/{source}", place.bucket);
            let put = Request::new(Method::PUT, from.clone()).body(body.clone());
            client.send_ok(put).await?.bytes(ANSWER_LEN_MAX).await?;
            let request = Request::new(Method::PUT, place.path())
                .header(HeaderName::from_static("x-amz-copy-source"), value(&from)?);
            (request, Some(etag_of(body)))
        }
        Op::Multipart => {
            let upload = client.create_multipart_upload(place.bucket, place.key, HeaderMap::new()).await?;
            let request = upload.complete_request(&[client.upload_part(&upload, 1, body.clone()).await?]);
            let of_parts = hex::encode(Md5::digest(Md5::digest(body)));
            (request, Some(format!("\"{of_parts}-1\"")))
        }
    };
    Ok(Ready { request, op, leaves })
}

/// Sends what is [`Ready`]: what it is told, and the ETag that the answer names. An error that says nothing of the outcome is
/// [`Told::Nothing`].
///
/// # Errors
///
/// In words: what is neither yes nor no to the condition.
pub(super) async fn race(client: &Client, request: Request) -> Result<(Told, State), String> {
    let answer = match client.send(request).await {
        Ok(answer) => answer,
        Err(error) if error.is_retryable() => return Ok((Told::Nothing, None)),
        Err(error) => return Err(error.to_string()),
    };
    let (status, in_head) = (answer.status, answer.header(ETAG.as_str()).to_owned());
    let Ok(body) = answer.bytes(ANSWER_LEN_MAX).await else { return Ok((Told::Nothing, None)) };
    // S3 may begin a completion and a copy with 200 and end it with an error.
    let is_refusal = !status.is_success() || String::from_utf8_lossy(&body).contains("<Error>");
    if !is_refusal {
        // Copies and completions name it in their document.
        let in_body = text_of(&body, "ETag").ok().map(|etag| etag.replace("&quot;", "\"").replace("&#34;", "\""));
        return Ok((Told::Won, Some(in_head).filter(|etag| !etag.is_empty()).or(in_body)));
    }
    let code = text_of(&body, "Code").unwrap_or_default();
    let told = match (status, code.as_str()) {
        (StatusCode::PRECONDITION_FAILED, _) | (_, "PreconditionFailed") => Told::Lost,
        // `If-Match` where nothing is.
        (_, "NoSuchKey") => Told::Missing,
        (StatusCode::CONFLICT, _) => Told::Declined,
        _ if status.is_server_error() || status.is_success() => Told::Nothing,
        _ => return Err(format!("{status}: {}", String::from_utf8_lossy(&body).chars().take(300).collect::<String>())),
    };
    Ok((told, None))
}

/// What stands there now.
pub(super) async fn read(client: &Client, place: Place<'_>) -> Result<State, Error> {
    let answer = client.send(Request::new(Method::GET, place.path())).await?;
    match answer.status {
        StatusCode::NOT_FOUND => {
            let body = answer.bytes(ANSWER_LEN_MAX).await?;
            match text_of(&body, "Code")?.as_str() {
                "NoSuchKey" => Ok(None),
                code => Err(Error::Unexpected(format!("a read returned {code}"))),
            }
        }
        StatusCode::OK => {
            let etag = answer.header(ETAG.as_str()).to_owned();
            let body = answer.bytes(ANSWER_LEN_MAX).await?;
            let whole = etag_of(&body);
            let parts = hex::encode(Md5::digest(Md5::digest(&body)));
            if etag != whole && etag != format!("\"{parts}-1\"") {
                // No contender leaves that.
                return Ok(Some(format!("{etag} with another content")));
            }
            Ok(Some(etag))
        }
        _ => Err(refused(answer).await),
    }
}

/// How many versions and delete markers a key has.
pub(super) async fn versions(client: &Client, place: Place<'_>) -> Result<usize, Error> {
    let page = client.list(&List::versions(place.bucket).prefix(place.key)).await?;
    // Other keys may begin with this one.
    Ok(page.entries.iter().filter(|entry| entry.key == place.key).count())
}

/// Makes the bucket, if it is not there, and with `versioned` turns its versioning on.
pub(super) async fn make_bucket(client: &Client, bucket: &str, versioned: bool) -> Result<(), Error> {
    match client.create_bucket(bucket).await {
        Ok(()) => {}
        Err(Error::Refused(refused)) if refused.code == "BucketAlreadyOwnedByYou" => {}
        Err(error) => return Err(error),
    }
    if versioned {
        let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let request = Request::new(Method::PUT, format!("/{bucket}")).query("versioning", "").body(document);
        client.send_ok(request).await?.bytes(ANSWER_LEN_MAX).await?;
    }
    Ok(())
}

/// A body that nobody else writes.
pub(super) fn body(parts: &[u64]) -> Bytes {
    let mut bytes = Vec::with_capacity(parts.len() * 8);
    parts.iter().for_each(|part| bytes.extend_from_slice(&part.to_be_bytes()));
    let mut body = digest(&SHA256, &bytes).as_ref().to_vec();
    body.extend_from_slice(&bytes);
    Bytes::from(body)
}

fn etag_of(body: &[u8]) -> String {
    format!("\"{}\"", hex::encode(Md5::digest(body)))
}

fn value(text: &str) -> Result<HeaderValue, Error> {
    HeaderValue::from_str(text).map_err(|error| Error::Malformed(error.to_string()))
}

fn text_of(body: &[u8], tag: &str) -> Result<String, Error> {
    let text = String::from_utf8_lossy(body);
    let found = text.split_once(&format!("<{tag}>")).and_then(|(_, rest)| rest.split_once('<'));
    found.map(|(text, _)| text.to_owned()).ok_or_else(|| Error::Unexpected(format!("no {tag} in the response")))
}

async fn refused(answer: Response) -> Error {
    let status = answer.status;
    match answer.bytes(ANSWER_LEN_MAX).await {
        Ok(body) => {
            let code = text_of(&body, "Code").unwrap_or_else(|_| status.to_string());
            Error::Refused(client::Refused {
                status: status.as_u16(),
                code,
                message: text_of(&body, "Message").unwrap_or_default(),
                request_id: String::new(),
            })
        }
        Err(error) => error,
    }
}
