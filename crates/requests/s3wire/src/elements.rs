//! The XML of responses that s3s cannot write: elements for which it has no field, and text with control characters.

use bytes::Bytes;
use http::{Response, header};
use memchr::memmem;
use s3s::{Body, S3Error, S3Response, S3Result, xml};

/// `<name>text</name>`. A character that XML 1.0 cannot hold becomes U+FFFD, because a client could not parse the document otherwise.
pub fn element(name: &str, text: &str) -> String {
    let mut element = format!("<{name}>");
    for character in text.chars() {
        match character {
            '&' => element.push_str("&amp;"),
            '<' => element.push_str("&lt;"),
            '>' => element.push_str("&gt;"),
            '\r' => element.push_str("&#13;"),
            '\t' | '\n' => element.push(character),
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => element.push(char::REPLACEMENT_CHARACTER),
            _ => element.push(character),
        }
    }
    element + "</" + name + ">"
}

/// XML parsers turn a literal carriage return into a line feed, so a client would read another key than the stored one.
pub fn escape_carriage_returns(response: &mut Response<Body>) {
    let Some(document) = response.body().bytes().filter(|bytes| memchr::memchr(b'\r', bytes).is_some()) else { return };
    *response.body_mut() = Body::from(String::from_utf8_lossy(&document).replace('\r', "&#13;"));
    response.headers_mut().remove(header::CONTENT_LENGTH);
}

/// A document that replaces the one from s3s, which refuses control characters although keys may have them.
/// It travels among the response's extensions.
#[derive(Clone, Debug)]
pub struct Verbatim(Bytes);

impl Verbatim {
    /// Writes the output of an operation, and leaves only what `header_fields` returns of it to s3s.
    pub fn attach<T: xml::Serialize>(
        mut response: S3Response<T>,
        header_fields: impl FnOnce(T) -> T,
    ) -> S3Result<S3Response<T>> {
        let mut document = Vec::with_capacity(256);
        let mut writer = xml::Serializer::new(&mut document);
        writer.decl().and_then(|()| response.output.serialize(&mut writer)).map_err(S3Error::internal_error)?;
        response.extensions.insert(Self(document.into()));
        response.output = header_fields(response.output);
        Ok(response)
    }

    /// Makes the document that is attached to a response its body, if there is one.
    pub fn apply(response: &mut Response<Body>) {
        let Some(Self(document)) = response.extensions_mut().remove() else { return };
        *response.body_mut() = Body::from(document);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
}

/// XML that is inserted into a response after s3s has written it. It travels among the response's extensions.
#[derive(Clone, Debug, Default)]
pub struct ExtraElements(Vec<(&'static str, Vec<String>)>);

impl ExtraElements {
    /// Inserts the first of `elements` before the first occurrence of `end_tag`, the second before the second, and so on.
    #[must_use]
    pub fn before(mut self, end_tag: &'static str, elements: impl IntoIterator<Item = String>) -> Self {
        let elements: Vec<String> = elements.into_iter().collect();
        if elements.iter().any(|element| !element.is_empty()) {
            self.0.push((end_tag, elements));
        }
        self
    }

    /// Adds insertions that are made after these, and so can go inside them.
    #[must_use]
    pub fn then(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }

    /// Attaches the elements to the response of an operation.
    pub fn attach<T>(self, mut response: S3Response<T>) -> S3Response<T> {
        if !self.0.is_empty() {
            response.extensions.insert(self);
        }
        response
    }

    /// Inserts the elements that are attached to a response, if there are any.
    pub fn apply(response: &mut Response<Body>) {
        let Some(Self(insertions)) = response.extensions_mut().remove() else { return };
        let Some(mut document) = response.body().bytes() else { return };
        for (end_tag, elements) in insertions {
            let len = document.len() + elements.iter().map(String::len).sum::<usize>();
            let (mut amended, mut copied) = (Vec::with_capacity(len), 0);
            // s3s escapes `<` in text, so every occurrence is a tag.
            for (at, element) in memmem::find_iter(&document, end_tag).zip(elements) {
                amended.extend_from_slice(&document[copied..at]);
                amended.extend_from_slice(element.as_bytes());
                copied = at;
            }
            amended.extend_from_slice(&document[copied..]);
            document = amended.into();
        }
        *response.body_mut() = Body::from(document);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(element("Key", "</Key>&\u{1}\r\nü"), "<Key>&lt;/Key&gt;&amp;\u{fffd}&#13;\nü</Key>");
    }

    #[test]
    fn elements_go_before_their_end_tags() {
        let mut response = Response::new(Body::from("<A><P>1</P><P>2</P><P>3</P></A>".to_owned()));
        let parts = ["<x/>", "", "<y/>"].map(str::to_owned);
        response
            .extensions_mut()
            .insert(ExtraElements::default().before("</P>", parts).before("</A>", ["<z/>".into()]));
        ExtraElements::apply(&mut response);
        assert_eq!(response.body().bytes().unwrap(), "<A><P>1<x/></P><P>2</P><P>3<y/></P><z/></A>");
    }
}
