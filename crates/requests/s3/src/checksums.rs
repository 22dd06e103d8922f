//! Checksums in headers and documents. Responses are written without the fields of s3s, which has one for each algorithm.

use std::fmt;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, dto, s3_error};
use s3wire::body::{ALGORITHMS, algorithm_name, algorithm_of, checksum_name, parse_checksum};
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};

/// The text of a checksum: base64, and `-N` for a composite one of `N` parts.
pub(crate) struct ChecksumText<'a> {
    pub(crate) checksum: &'a Checksum,
    pub(crate) parts: u16,
}

impl fmt::Display for ChecksumText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = Base64Display::new(&self.checksum.value, &BASE64);
        match self.checksum.kind {
            ChecksumKind::Composite if self.parts > 0 => write!(f, "{value}-{}", self.parts),
            ChecksumKind::Composite | ChecksumKind::FullObject => fmt::Display::fmt(&value, f),
        }
    }
}

/// [`ChecksumText`] as a string.
pub(crate) fn text(checksum: &Checksum, parts: u16) -> String {
    ChecksumText { checksum, parts }.to_string()
}

/// The s3s value of a checksum type.
pub(crate) fn kind(kind: ChecksumKind) -> dto::ChecksumType {
    dto::ChecksumType::from_static(kind_name(kind))
}

pub(crate) fn kind_name(kind: ChecksumKind) -> &'static str {
    match kind {
        ChecksumKind::FullObject => dto::ChecksumType::FULL_OBJECT,
        ChecksumKind::Composite => dto::ChecksumType::COMPOSITE,
    }
}

/// The s3s value of an algorithm.
pub(crate) fn algorithm(algorithm: ChecksumAlgorithm) -> dto::ChecksumAlgorithm {
    dto::ChecksumAlgorithm::from_static(algorithm_name(algorithm))
}

/// The algorithm that a client names.
pub(crate) fn named_algorithm(name: &str) -> S3Result<ChecksumAlgorithm> {
    algorithm_of(name).ok_or_else(|| {
        let valid = ALGORITHMS.map(algorithm_name).join(", ");
        s3_error!(
            InvalidRequest,
            "Checksum algorithm provided is unsupported. Please try again with any of the valid types: [{valid}]"
        )
    })
}

/// The header that carries a checksum. Inserting a `&str` into a map would copy the name.
pub(crate) fn header_name(algorithm: ChecksumAlgorithm) -> HeaderName {
    HeaderName::from_static(checksum_name(algorithm))
}

/// Adds the header of a checksum whose text is `text`.
pub(crate) fn insert_header(headers: &mut HeaderMap, algorithm: ChecksumAlgorithm, text: String) {
    if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(header_name(algorithm), value);
    }
}

/// The XML element of a checksum; empty without one.
pub(crate) fn element(checksum: Option<&Checksum>, parts: u16) -> String {
    checksum.map_or_else(String::new, |checksum| {
        s3wire::elements::element(&format!("Checksum{}", checksum.algorithm.name()), &text(checksum, parts))
    })
}

/// The checksum headers of a request, as text.
pub(crate) fn header_texts(headers: &HeaderMap) -> [(ChecksumAlgorithm, Option<&str>); ALGORITHMS.len()] {
    let text = |algorithm| headers.get(checksum_name(algorithm)).map(|value| value.to_str().unwrap_or("invalid"));
    ALGORITHMS.map(|algorithm| (algorithm, text(algorithm)))
}

/// The checksum of a part in a completion.
pub(crate) fn of_part(part: &dto::CompletedPart) -> S3Result<Option<(ChecksumAlgorithm, Bytes)>> {
    one_of(&[
        (ChecksumAlgorithm::Crc32, part.checksum_crc32.as_deref()),
        (ChecksumAlgorithm::Crc32c, part.checksum_crc32c.as_deref()),
        (ChecksumAlgorithm::Crc64Nvme, part.checksum_crc64nvme.as_deref()),
        (ChecksumAlgorithm::Sha1, part.checksum_sha1.as_deref()),
        (ChecksumAlgorithm::Sha256, part.checksum_sha256.as_deref()),
        (ChecksumAlgorithm::Sha512, part.checksum_sha512.as_deref()),
        (ChecksumAlgorithm::Md5, part.checksum_md5.as_deref()),
        (ChecksumAlgorithm::XxHash64, part.checksum_xxhash64.as_deref()),
        (ChecksumAlgorithm::XxHash3, part.checksum_xxhash3.as_deref()),
        (ChecksumAlgorithm::XxHash128, part.checksum_xxhash128.as_deref()),
    ])
}

/// The checksum in the one field that is set. A `-N` suffix is dropped: a wrong number of parts also gives a wrong value.
pub(crate) fn one_of(fields: &[(ChecksumAlgorithm, Option<&str>)]) -> S3Result<Option<(ChecksumAlgorithm, Bytes)>> {
    let mut found = None;
    for &(algorithm, text) in fields {
        let Some(text) = text.filter(|text| !text.is_empty()) else { continue };
        if found.is_some() {
            return Err(s3_error!(
                InvalidRequest,
                "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed."
            ));
        }
        let text = text.split_once('-').map_or(text, |(value, _)| value);
        let value = parse_checksum(algorithm, text)
            .ok_or_else(|| s3_error!(InvalidRequest, "Value for {} header is invalid.", checksum_name(algorithm)))?;
        found = Some((algorithm, Bytes::from(value)));
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn composite_checksums_show_their_parts() {
        let mut checksum = Checksum {
            algorithm: ChecksumAlgorithm::Crc32,
            kind: ChecksumKind::Composite,
            value: Bytes::from_static(&[1, 2, 3, 4]),
        };
        assert_eq!(text(&checksum, 3), "AQIDBA==-3");
        checksum.kind = ChecksumKind::FullObject;
        assert_eq!(text(&checksum, 3), "AQIDBA==");
    }

    #[test]
    fn fields_are_read_once() {
        let part = dto::CompletedPart { checksum_crc32: Some("AQIDBA==-3".to_owned()), ..Default::default() };
        let (algorithm, value) = of_part(&part).unwrap().unwrap();
        assert_eq!((algorithm, value.as_ref()), (ChecksumAlgorithm::Crc32, &[1, 2, 3, 4][..]));
        let two = dto::CompletedPart {
            checksum_crc32: Some("AQIDBA==".to_owned()),
            checksum_crc32c: Some("AQIDBA==".to_owned()),
            ..Default::default()
        };
        assert!(of_part(&two).is_err());
        assert!(of_part(&dto::CompletedPart::default()).unwrap().is_none());
        let bad = dto::CompletedPart { checksum_sha1: Some("AQIDBA==".to_owned()), ..Default::default() };
        assert!(of_part(&bad).is_err());
    }
}
