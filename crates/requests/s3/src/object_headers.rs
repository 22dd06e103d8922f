//! Writes the response headers of GetObject, HeadObject and PutObject.

use std::fmt::{Display, Write as _};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use s3s::{S3Error, S3Result, header as amz};
use types::object::{Checksum, Metadata, encoded_words};

use crate::checksums;

/// Enough for the values of a usual response.
pub(crate) const VALUES_LEN: usize = 256;

/// Response headers whose values share one allocation.
pub(crate) struct ObjectHeaders {
    map: HeaderMap,
    values: BytesMut,
}

impl ObjectHeaders {
    /// Adds to `map`.
    pub(crate) fn new(map: HeaderMap) -> Self {
        Self::with_buffer(map, BytesMut::with_capacity(VALUES_LEN))
    }

    /// Adds to `map`, and writes the values into the empty buffer `values`.
    pub(crate) fn with_buffer(map: HeaderMap, values: BytesMut) -> Self {
        Self { map, values }
    }

    pub(crate) fn into_map(self) -> HeaderMap {
        self.map
    }

    pub(crate) fn extend(&mut self, headers: HeaderMap) {
        self.map.extend(headers);
    }

    pub(crate) fn constant(&mut self, name: HeaderName, value: &'static str) {
        self.map.insert(name, HeaderValue::from_static(value));
    }

    /// Sets a header to the concatenation of `parts`.
    pub(crate) fn set(&mut self, name: HeaderName, parts: &[&[u8]]) -> S3Result<()> {
        parts.iter().for_each(|part| self.values.extend_from_slice(part));
        self.finish_value(name)
    }

    /// Sets a header if there is a value.
    pub(crate) fn optional(&mut self, name: HeaderName, value: Option<&str>) -> S3Result<()> {
        value.map_or(Ok(()), |value| self.set(name, &[value.as_bytes()]))
    }

    pub(crate) fn display(&mut self, name: HeaderName, value: impl Display) -> S3Result<()> {
        write!(self.values, "{value}").map_err(S3Error::internal_error)?;
        self.finish_value(name)
    }

    pub(crate) fn etag(&mut self, etag: &str) -> S3Result<()> {
        self.set(header::ETAG, &[b"\"", etag.as_bytes(), b"\""])
    }

    /// `text` is the value of the header, which may be that of a part.
    pub(crate) fn checksum(&mut self, checksum: &Checksum, text: impl Display) -> S3Result<()> {
        self.display(checksums::header_name(checksum.algorithm), text)?;
        self.constant(amz::X_AMZ_CHECKSUM_TYPE, checksums::kind_name(checksum.kind));
        Ok(())
    }

    /// Says that the cluster's key encrypts the object, if it does.
    pub(crate) fn encryption(&mut self, is_encrypted: bool) {
        if is_encrypted {
            self.constant(amz::X_AMZ_SERVER_SIDE_ENCRYPTION, "AES256");
        }
    }

    /// The headers that were stored with an object.
    pub(crate) fn stored(&mut self, stored: &Metadata) -> S3Result<()> {
        self.optional(header::CONTENT_TYPE, stored.content_type.as_deref().or(Some("binary/octet-stream")))?;
        self.optional(header::CONTENT_ENCODING, stored.content_encoding.as_deref())?;
        self.optional(header::CONTENT_DISPOSITION, stored.content_disposition.as_deref())?;
        self.optional(header::CONTENT_LANGUAGE, stored.content_language.as_deref())?;
        self.optional(header::CACHE_CONTROL, stored.cache_control.as_deref())?;
        self.optional(header::EXPIRES, stored.expires.as_deref())?;
        self.optional(amz::X_AMZ_WEBSITE_REDIRECT_LOCATION, stored.website_redirect.as_deref())?;
        for (name, value) in &stored.user {
            let name = HeaderName::try_from(["x-amz-meta-", name].concat()).map_err(S3Error::internal_error)?;
            if is_printable(value.as_bytes()) {
                self.set(name, &[value.as_bytes()])?;
            } else {
                self.set(name, &[encoded_words(value).as_bytes()])?;
            }
        }
        Ok(())
    }

    fn finish_value(&mut self, name: HeaderName) -> S3Result<()> {
        let value: Bytes = self.values.split().freeze();
        self.map.insert(name, HeaderValue::from_maybe_shared(value).map_err(S3Error::internal_error)?);
        Ok(())
    }
}

/// Whether a value consists of printable ASCII and spaces.
pub(crate) fn is_printable(value: &[u8]) -> bool {
    value.iter().all(|byte| (b' '..=b'~').contains(byte))
}
