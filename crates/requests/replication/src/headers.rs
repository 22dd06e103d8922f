//! An object's content headers, metadata and tags, as they are sent to the other store and as it returns them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quick_xml::escape::escape;
use types::object::{Metadata, encoded_words};

use crate::failure::{Failure, Kind};

const USER_PREFIX: &str = "x-amz-meta-";
/// What stores return for an object without a type.
const DEFAULT_TYPE: &str = "binary/octet-stream";

/// The headers of a PutObject or CreateMultipartUpload.
pub(crate) fn of_upload(metadata: &Metadata, tags: &[(String, String)]) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, value: &str| {
        let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (name, value) = parsed.ok_or_else(|| Failure::new(Kind::Refused, format!("{name} cannot be sent")))?;
        headers.insert(name, value);
        Ok::<(), Failure>(())
    };
    let redirect = ("x-amz-website-redirect-location", metadata.website_redirect.as_deref());
    for (name, value) in content(metadata).into_iter().chain([redirect]) {
        value.map_or(Ok(()), |value| add(name, value))?;
    }
    for (name, value) in &metadata.user {
        // HTTP drops spaces at the ends, and a store decodes what looks like an encoded word.
        let is_plain = value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let text =
            if is_plain && value.trim() == value && !value.contains("=?") { value } else { &encoded_words(value) };
        add(&[USER_PREFIX, name].concat(), text)?;
    }
    if !tags.is_empty() {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let pairs: Vec<String> = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
        add("x-amz-tagging", &pairs.join("&"))?;
    }
    Ok(headers)
}

/// The body of a PutObjectTagging.
pub(crate) fn tagging_document(tags: &[(String, String)]) -> String {
    let tag = |(key, value): &(String, String)| {
        format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(key.as_str()), escape(value.as_str()))
    };
    format!("<Tagging><TagSet>{}</TagSet></Tagging>", tags.iter().map(tag).collect::<String>())
}

/// The name of a header in which a copy differs from its source. An empty value counts as none, because SeaweedFS drops it.
pub(crate) fn difference(metadata: &Metadata, copy: &HeaderMap) -> Option<String> {
    let text = |name: &str| copy.get(name).map(|it| String::from_utf8_lossy(it.as_bytes())).unwrap_or_default();
    for (name, value) in content(metadata) {
        let (value, theirs) = (value.unwrap_or_default().trim(), text(name));
        let is_equal = theirs == value
            || match name {
                // Stores drop a value that is not a date, and Google Cloud Storage sends one of its own.
                "expires" => !value.ends_with(" GMT") || copy.contains_key("x-goog-generation"),
                "content-encoding" => !value.is_empty() && text("x-goog-stored-content-encoding") == value,
                "cache-control" => value.is_empty() && copy.contains_key("x-goog-generation"),
                _ => false,
            };
        if !is_equal {
            return Some(name.to_owned());
        }
    }
    for (name, value) in &metadata.user {
        let name = [USER_PREFIX, name].concat();
        let theirs = text(&name);
        // A store that decodes the words returns the value without its outer spaces.
        if theirs != value.trim() && decoded_words(&theirs).as_ref() != Some(value) {
            return Some(name);
        }
    }
    let is_extra = |(name, value): &(&HeaderName, &HeaderValue)| {
        let user = name.as_str().strip_prefix(USER_PREFIX);
        !value.is_empty() && user.is_some_and(|user| metadata.user.iter().all(|(own, _)| own != user))
    };
    copy.iter().find(is_extra).map(|(name, _)| name.to_string())
}

fn content(metadata: &Metadata) -> [(&'static str, Option<&str>); 6] {
    [
        // Without a type, some stores would guess one.
        ("content-type", metadata.content_type.as_deref().filter(|it| !it.is_empty()).or(Some(DEFAULT_TYPE))),
        ("content-encoding", metadata.content_encoding.as_deref()),
        ("content-disposition", metadata.content_disposition.as_deref()),
        ("content-language", metadata.content_language.as_deref()),
        ("cache-control", metadata.cache_control.as_deref()),
        ("expires", metadata.expires.as_deref()),
    ]
}

/// The inverse of [`encoded_words`], however the words are cut.
fn decoded_words(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    for word in text.split(' ') {
        let (start, rest) = word.split_at_checked("=?UTF-8?B?".len())?;
        let encoded = rest.strip_suffix("?=").filter(|_| start.eq_ignore_ascii_case("=?UTF-8?B?"))?;
        bytes.extend(BASE64.decode(encoded).ok()?);
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_is_equal_and_any_other_value_is_not() {
        let user = [("empty", ""), ("name", "Grüße"), ("spaces", " a "), ("word", "=?UTF-8?B?w7w=?=")];
        let metadata = Metadata {
            cache_control: Some("no-cache".to_owned()),
            user: user.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..Metadata::default()
        };
        let sent = of_upload(&metadata, &[("a b".to_owned(), "c+d".to_owned())]).unwrap();
        assert_eq!(sent["x-amz-tagging"], "a%20b=c%2Bd");
        assert_eq!(difference(&metadata, &sent), None);
        for name in ["content-type", "cache-control", "content-language", "x-amz-meta-name", "x-amz-meta-other"] {
            let mut copy = sent.clone();
            copy.insert(name, HeaderValue::from_static("x"));
            assert_eq!(difference(&metadata, &copy).as_deref(), Some(name));
        }
        let mut copy = sent;
        copy.remove("x-amz-meta-empty");
        assert_eq!(difference(&metadata, &copy), None);
        copy.remove("x-amz-meta-word");
        assert_eq!(difference(&metadata, &copy).as_deref(), Some("x-amz-meta-word"));
    }
}
