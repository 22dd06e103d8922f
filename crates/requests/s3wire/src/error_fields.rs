//! The elements that an error document has besides its code and message, such as `<Key>` or `<ActualObjectSize>`.
//!
//! An error of s3s has no place for them. They travel in a header of the error, until `response::complete_error` moves them into the
//! document.

use std::fmt::Display;

use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::S3Error;

use crate::elements::element;

/// Has one line for each element, in hexadecimal. It never reaches a client.
pub(crate) const FIELD: HeaderName = HeaderName::from_static("entangle-error-field");

/// Adds elements to the document of an error.
pub trait ErrorFields: Sized {
    /// Adds `<name>value</name>`.
    #[must_use]
    fn field(self, name: &str, value: impl Display) -> Self;

    /// Names the header or parameter that an `InvalidArgument` is about.
    #[must_use]
    fn argument(self, name: &str, value: impl Display) -> Self {
        self.field("ArgumentName", name).field("ArgumentValue", value)
    }

    /// Adds headers to the response. Unlike `S3Error::set_headers`, this keeps the elements.
    #[must_use]
    fn headers_too(self, headers: HeaderMap) -> Self;
}

impl ErrorFields for S3Error {
    fn field(mut self, name: &str, value: impl Display) -> Self {
        let mut headers = self.headers().cloned().unwrap_or_default();
        add_default(&mut headers, name, value);
        self.set_headers(headers);
        self
    }

    fn headers_too(mut self, mut headers: HeaderMap) -> Self {
        headers.extend(self.headers().cloned().unwrap_or_default());
        self.set_headers(headers);
        self
    }
}

/// Adds an element to the headers of an error response, unless the error already has one of that name.
pub fn add_default(headers: &mut HeaderMap, name: &str, value: impl Display) {
    let start = hex::encode(format!("<{name}>"));
    if !headers.get_all(FIELD).iter().any(|line| line.as_bytes().starts_with(start.as_bytes()))
        && let Ok(line) = HeaderValue::try_from(hex::encode(element(name, &value.to_string())))
    {
        headers.append(FIELD, line);
    }
}

/// The number in an element of an error.
pub fn number(error: &S3Error, name: &str) -> Option<u16> {
    let elements = take(&mut error.headers()?.clone());
    elements.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.parse().ok()
}

/// Removes the elements from the headers of an error response, and returns them as XML.
pub(crate) fn take(headers: &mut HeaderMap) -> String {
    let lines = headers.get_all(FIELD).iter();
    let elements = lines.filter_map(|line| String::from_utf8(hex::decode(line).ok()?).ok()).collect();
    headers.remove(FIELD);
    elements
}
