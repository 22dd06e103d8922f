//! Tags of objects and buckets: parsing, validation and the tagging operations.

use std::borrow::Cow;

use access::documents;
use http::StatusCode;
use percent_encoding::percent_decode_str;
use s3s::dto::{
    DeleteBucketTaggingInput, DeleteBucketTaggingOutput, DeleteObjectTaggingInput, DeleteObjectTaggingOutput,
    GetBucketTaggingInput, GetBucketTaggingOutput, GetObjectTaggingInput, GetObjectTaggingOutput,
    PutBucketTaggingInput, PutBucketTaggingOutput, PutObjectTaggingInput, PutObjectTaggingOutput, Tag, Tagging,
};
use s3s::xml::Deserializer;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error::custom;
use s3wire::error_fields::ErrorFields as _;
use types::attributes::{BucketChange, Document, DocumentKind, ObjectChange};
use types::limits::{OBJECT_TAGS_MAX, TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX};

use crate::call::Call;
use crate::limits::BUCKET_TAGS_MAX;
use crate::state::S3Api;

/// Tags, sorted by key. Keys are unique.
pub(crate) type Tags = Vec<(String, String)>;

impl S3Api {
    pub(crate) async fn get_object_tagging(
        &self,
        request: S3Request<GetObjectTaggingInput>,
    ) -> S3Result<S3Response<GetObjectTaggingOutput>> {
        let context = access::RequestContext::of(&request)?;
        let input = request.input;
        let object = self.find_addressed(&context, &input.key, input.version_id.as_deref(), node::Detail::Row).await?;
        let version_id = self.shown_version(&object, input.version_id.is_some())?;
        let tag_set = object.row.attributes.tags.iter().map(tag).collect();
        Ok(S3Response::new(GetObjectTaggingOutput { tag_set, version_id }))
    }

    pub(crate) async fn put_object_tagging(
        &self,
        mut request: S3Request<PutObjectTaggingInput>,
    ) -> S3Result<S3Response<PutObjectTaggingOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let tags = of_document(input.tagging.tag_set, OBJECT_TAGS_MAX)?;
        let place = (input.bucket, input.key, input.version_id);
        let (version_id, headers) = self.change_object(&call, place, ObjectChange::Tags(tags)).await?;
        Ok(S3Response::with_headers(PutObjectTaggingOutput { version_id }, headers))
    }

    pub(crate) async fn delete_object_tagging(
        &self,
        mut request: S3Request<DeleteObjectTaggingInput>,
    ) -> S3Result<S3Response<DeleteObjectTaggingOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let place = (input.bucket, input.key, input.version_id);
        let (version_id, headers) = self.change_object(&call, place, ObjectChange::Tags(Vec::new())).await?;
        Ok(S3Response::with_headers(DeleteObjectTaggingOutput { version_id }, headers))
    }

    pub(crate) async fn get_bucket_tagging(
        &self,
        request: S3Request<GetBucketTaggingInput>,
    ) -> S3Result<S3Response<GetBucketTaggingOutput>> {
        let text = self.document(&request.input.bucket, DocumentKind::Tagging).await?;
        let text = text.ok_or_else(|| s3_error!(NoSuchTagSet))?;
        let Tagging { tag_set } = documents::read(&text).map_err(|error| s3_error!(error, InternalError))?;
        Ok(S3Response::new(GetBucketTaggingOutput { tag_set }))
    }

    pub(crate) async fn put_bucket_tagging(
        &self,
        mut request: S3Request<PutBucketTaggingInput>,
    ) -> S3Result<S3Response<PutBucketTaggingOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let document = bucket_document(input.tagging.tag_set)?;
        let headers =
            self.configure(&call, input.bucket, BucketChange::Document(DocumentKind::Tagging, document)).await?;
        Ok(S3Response::with_headers(PutBucketTaggingOutput {}, headers))
    }

    pub(crate) async fn delete_bucket_tagging(
        &self,
        mut request: S3Request<DeleteBucketTaggingInput>,
    ) -> S3Result<S3Response<DeleteBucketTaggingOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Document(DocumentKind::Tagging, None);
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(DeleteBucketTaggingOutput {}, headers))
    }
}

/// The document that stores a bucket's tags. An empty tag set removes the document.
pub(crate) fn bucket_document(given: Vec<Tag>) -> S3Result<Option<Document>> {
    let tag_set: Vec<Tag> = of_document(given, BUCKET_TAGS_MAX)?.iter().map(tag).collect();
    if tag_set.is_empty() { Ok(None) } else { documents::write(&Tagging { tag_set }).map(Some) }
}

/// The tags in a `CreateBucketConfiguration`, which s3s skips.
pub(crate) fn of_bucket_configuration(document: &[u8]) -> S3Result<Vec<Tag>> {
    let find = |tag: &[u8]| memchr::memmem::find(document, tag);
    let (Some(start), Some(end)) = (find(b"<Tags"), memchr::memmem::rfind(document, b"</Tags>")) else {
        return Ok(Vec::new());
    };
    // In a normalized document, `<` only ever starts a tag.
    let mut tags = Deserializer::new(document.get(start..end + b"</Tags>".len()).unwrap_or_default());
    let list = tags.named_element("Tags", |tags| tags.list_content("Tag"));
    list.and_then(|list| tags.expect_eof().map(|()| list)).map_err(|_| s3_error!(MalformedXML))
}

/// Converts a tag for s3s.
pub(crate) fn tag((key, value): &(String, String)) -> Tag {
    Tag { key: Some(key.clone()), value: Some(value.clone()) }
}

/// The tags of a document, at most `max`.
pub(crate) fn of_document(given: Vec<Tag>, max: usize) -> S3Result<Tags> {
    let pair = |tag: Tag| match (tag.key, tag.value) {
        (Some(key), Some(value)) => Ok((key, value)),
        _ => Err(s3_error!(MalformedXML)),
    };
    let duplicate = || invalid("Cannot provide multiple Tags with the same key");
    checked(given.into_iter().map(pair).collect::<S3Result<_>>()?, max, duplicate)
}

/// The tags of `x-amz-tagging`: a query, as in a URL.
pub(crate) fn of_header(query: Option<&str>) -> S3Result<Tags> {
    let malformed = || {
        s3_error!(
            InvalidArgument,
            "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name duplicates."
        )
    };
    let mut tags = Vec::new();
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let (Some(key), Some(value)) = (decode(key), decode(value)) else { return Err(malformed()) };
        if key.is_empty() {
            return Err(malformed());
        }
        tags.push((key, value));
    }
    checked(tags, OBJECT_TAGS_MAX, malformed)
}

/// `None` if a `%` is not followed by two hex digits, or the bytes are not UTF-8.
fn decode(text: &str) -> Option<String> {
    let is_byte =
        |rest: &str| rest.get(..2).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    if !text.split('%').skip(1).all(is_byte) {
        return None;
    }
    percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(Cow::into_owned)
}

fn invalid(message: &str) -> S3Error {
    custom("InvalidTag", StatusCode::BAD_REQUEST, message)
}

/// Validates tags by the rules of S3, and sorts them.
fn checked(mut tags: Tags, max: usize, duplicate: impl Fn() -> S3Error) -> S3Result<Tags> {
    for (key, value) in &tags {
        if key.is_empty() || !fits(key, TAG_KEY_CHARS_MAX) {
            return Err(invalid("The TagKey you have provided is invalid").field("TagKey", key));
        }
        if key.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("aws:")) {
            return Err(invalid("System tags cannot be added/updated by requester").field("TagKey", key));
        }
        if !fits(value, TAG_VALUE_CHARS_MAX) {
            return Err(invalid("The TagValue you have provided is invalid")
                .field("TagKey", key)
                .field("TagValue", value));
        }
    }
    if tags.len() > max {
        let message = format!("There cannot be more than {max} tags");
        return Err(custom("BadRequest", StatusCode::BAD_REQUEST, message));
    }
    tags.sort_unstable();
    if tags.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(duplicate());
    }
    Ok(tags)
}

/// Allows letters, digits, spaces and `_.:/=+-@`. As in AWS, lengths count UTF-16 code units.
fn fits(text: &str, chars_max: usize) -> bool {
    let is_blank = |c: char| c.is_whitespace() && !c.is_control();
    let allowed = |c: char| c.is_alphanumeric() || is_blank(c) || "_.:/=+-@".contains(c);
    text.encode_utf16().count() <= chars_max && text.chars().all(allowed)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn header(query: &str) -> Result<Tags, String> {
        of_header(Some(query)).map_err(|error| error.code().as_str().to_owned())
    }

    fn pairs(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn headers_are_queries() {
        assert_eq!(header("b=2&a=1"), Ok(pairs(&[("a", "1"), ("b", "2")])));
        assert_eq!(header("a=%26"), Err("InvalidTag".to_owned()));
        assert_eq!(header("key&&%C3%BC+b=%3D%2B"), Ok(pairs(&[("key", ""), ("ü b", "=+")])));
        assert_eq!(header(""), Ok(Vec::new()));
        for malformed in ["=", "=x", "a=1&a=2", "a=%zz", "a=%f", "a=%FF", "%"] {
            assert_eq!(header(malformed), Err("InvalidArgument".to_owned()), "{malformed}");
        }
    }

    #[test]
    fn keys_and_values_are_of_few_characters_and_bounded() {
        let document = |key: &str, value: &str| {
            let tag = Tag { key: Some(key.to_owned()), value: Some(value.to_owned()) };
            of_document(vec![tag], 10).map_err(|error| error.code().as_str().to_owned())
        };
        for good in ["+- =._:/@", "日本語", "٣", "a\u{a0}b", &"é".repeat(128)] {
            assert!(document(good, good).is_ok(), "{good}");
        }
        assert!(document("a", "").is_ok());
        for bad in ["", "a&b", "a\tb", "a\nb", "<", "a,b", &"a".repeat(129), &"𝒳".repeat(65), "aws:x", "AWS:x"] {
            assert_eq!(document(bad, ""), Err("InvalidTag".to_owned()), "{bad}");
        }
        assert!(document("a", &"𝒳".repeat(128)).is_ok());
        assert_eq!(document("a", &"𝒳".repeat(129)), Err("InvalidTag".to_owned()));
    }

    #[test]
    fn a_document_has_each_key_once_and_few_of_them() {
        let document = |keys: &[&str]| {
            let tag = |key: &&str| Tag { key: Some((*key).to_owned()), value: Some(String::new()) };
            of_document(keys.iter().map(tag).collect(), 2).map_err(|error| error.code().as_str().to_owned())
        };
        assert_eq!(document(&["b", "a"]).unwrap(), pairs(&[("a", ""), ("b", "")]));
        assert_eq!(document(&["a", "a"]), Err("InvalidTag".to_owned()));
        assert_eq!(document(&["a", "b", "c"]), Err("BadRequest".to_owned()));
        let half = Tag { key: Some("a".to_owned()), value: None };
        assert_eq!(of_document(vec![half], 2).unwrap_err().code().as_str(), "MalformedXML");
    }
}
