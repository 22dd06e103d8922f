//! A streaming parser for `multipart/form-data` (RFC 7578) as POST Object uses it: some short fields, then the field `file`.

use bytes::{Buf as _, Bytes, BytesMut};
use memchr::memmem;

use crate::limits::{FORM_FIELDS_LEN_MAX, FORM_FIELDS_MAX};

/// Characters of a boundary (RFC 2046).
const BOUNDARY_LEN_MAX: usize = 70;
/// Bytes of the headers of one part.
const PART_HEAD_LEN_MAX: usize = 4096;

/// Why a form is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    /// The body is not valid `multipart/form-data`.
    #[error("The body of your POST request is not well-formed multipart/form-data.")]
    Malformed,
    /// The fields before the file exceed their limits.
    #[error("The fields before the file exceed the limit of {FORM_FIELDS_MAX} fields or {FORM_FIELDS_LEN_MAX} bytes.")]
    TooLong,
    /// The form has no file.
    #[error("POST requires exactly one file upload per request.")]
    NoFile,
}

/// Everything that precedes the content of the file. It has no `Debug`: a field can hold an encryption key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Form {
    /// Names in lower case, and values, in the order of the form.
    pub fields: Vec<(String, String)>,
    /// The name of the file, without directories.
    pub file_name: String,
}

enum State {
    /// Before the first boundary.
    Preamble,
    /// In the headers of a part.
    Head,
    /// In the value of the named field.
    Value(String),
    /// In the content of the file.
    File,
    /// After the file. Later fields are ignored, as in AWS.
    Done,
}

/// Parses one form. The result does not depend on how the bytes are split into pieces.
pub struct FormParser {
    /// `CR LF -- boundary`.
    delimiter: memmem::Finder<'static>,
    buffer: BytesMut,
    state: State,
    form: Form,
    value: Vec<u8>,
    /// Bytes consumed before the file.
    consumed: usize,
}

/// What follows a run of content.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// Not known yet.
    Unknown,
    Part,
    End,
}

impl FormParser {
    /// Whether a `Content-Type` announces a form.
    pub fn is_form(content_type: &str) -> bool {
        content_type.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("multipart/form-data"))
    }

    /// Takes the boundary from the request's `Content-Type`.
    pub fn new(content_type: &str) -> Result<Self, FormError> {
        let boundary = parameter(content_type, "boundary");
        let boundary =
            boundary.filter(|text| (1..=BOUNDARY_LEN_MAX).contains(&text.len())).ok_or(FormError::Malformed)?;
        Ok(Self {
            delimiter: memmem::Finder::new(&format!("\r\n--{boundary}")).into_owned(),
            // The first boundary needs no line break before it.
            buffer: BytesMut::from("\r\n"),
            state: State::Preamble,
            form: Form::default(),
            value: Vec::new(),
            consumed: 0,
        })
    }

    /// Adds the next bytes of the body.
    pub fn push(&mut self, bytes: &[u8]) {
        if !self.is_done() {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// Returns the fields once the file begins; `None` means that more bytes are needed.
    pub fn fields(&mut self) -> Result<Option<Form>, FormError> {
        loop {
            let before = self.buffer.len();
            let advanced = match self.state {
                State::Preamble | State::Value(_) => self.read_value()?,
                State::Head => self.read_head()?,
                State::File | State::Done => return Ok(Some(core::mem::take(&mut self.form))),
            };
            self.consumed += before - self.buffer.len();
            if self.consumed > FORM_FIELDS_LEN_MAX || self.form.fields.len() > FORM_FIELDS_MAX {
                return Err(FormError::TooLong);
            }
            if !advanced {
                return Ok(None);
            }
        }
    }

    /// Returns the next bytes of the file; `None` means that more bytes are needed, or that the file has ended.
    pub fn file(&mut self) -> Option<Bytes> {
        let State::File = self.state else { return None };
        let (content, next) = self.content();
        if next != Next::Unknown {
            self.state = State::Done;
        }
        Some(content).filter(|content| !content.is_empty())
    }

    /// Whether the boundary after the file has been read.
    pub(crate) fn is_done(&self) -> bool {
        matches!(self.state, State::Done)
    }

    fn read_value(&mut self) -> Result<bool, FormError> {
        let (content, next) = self.content();
        self.value.extend_from_slice(&content);
        match next {
            Next::Unknown => return Ok(false),
            Next::End => return Err(FormError::NoFile),
            Next::Part => {}
        }
        let value = core::mem::take(&mut self.value);
        if let State::Value(name) = core::mem::replace(&mut self.state, State::Head) {
            self.form.fields.push((name, String::from_utf8(value).map_err(|_| FormError::Malformed)?));
        }
        Ok(true)
    }

    fn read_head(&mut self) -> Result<bool, FormError> {
        let head = &self.buffer[..self.buffer.len().min(PART_HEAD_LEN_MAX)];
        let Some(len) = memmem::find(head, b"\r\n\r\n") else {
            return if head.len() == PART_HEAD_LEN_MAX { Err(FormError::TooLong) } else { Ok(false) };
        };
        let head = core::str::from_utf8(&head[..len]).map_err(|_| FormError::Malformed)?;
        let mut headers = head.split("\r\n").filter_map(|line| line.split_once(':'));
        let (_, disposition) =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition")).ok_or(FormError::Malformed)?;
        let name = parameter(disposition, "name").ok_or(FormError::Malformed)?.to_ascii_lowercase();
        self.state = if name == "file" {
            let path = parameter(disposition, "filename").unwrap_or_default();
            path.rsplit(['/', '\\']).next().unwrap_or_default().clone_into(&mut self.form.file_name);
            State::File
        } else {
            State::Value(name)
        };
        self.buffer.advance(len + 4);
        Ok(true)
    }

    /// Takes the bytes that certainly precede the next boundary, and that boundary if it is complete.
    fn content(&mut self) -> (Bytes, Next) {
        let len = self.delimiter.needle().len();
        let mut from = 0;
        while let Some(at) = self.delimiter.find(&self.buffer[from..]).map(|at| from + at) {
            let next = match self.buffer.get(at + len..at + len + 2) {
                None => return (self.buffer.split_to(at).freeze(), Next::Unknown),
                Some(b"\r\n") => Next::Part,
                Some(b"--") => Next::End,
                // Content that only begins like a boundary.
                Some(_) => {
                    from = at + 1;
                    continue;
                }
            };
            let content = self.buffer.split_to(at).freeze();
            self.buffer.advance(len + 2);
            return (content, next);
        }
        (self.buffer.split_to(self.buffer.len().saturating_sub(len)).freeze(), Next::Unknown)
    }
}

/// The value of a parameter in a header such as `form-data; name="file"; filename="a;b.txt"`.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let mut rest = header.split_once(';')?.1;
    loop {
        let (name, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let end = after.find(';').unwrap_or(after.len());
                (after[..end].trim_end().to_owned(), &after[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after.split_once(';')?.1;
    }
}

/// Splits at the closing quote. A backslash escapes only a quote: browsers do not escape the backslashes of Windows paths.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (end, _) = text.match_indices('"').find(|(at, _)| !text[..*at].ends_with('\\'))?;
    Some((text[..end].replace("\\\"", "\""), &text[end + 1..]))
}

/// Parses a whole form that arrives in pieces of `step` bytes.
pub fn parse_in_steps(content_type: &str, body: &[u8], step: usize) -> Result<(Form, Vec<u8>), FormError> {
    let mut parser = FormParser::new(content_type)?;
    let (mut form, mut file) = (None, Vec::new());
    for piece in body.chunks(step) {
        parser.push(piece);
        if form.is_none() {
            form = parser.fields()?;
        }
        file.extend(parser.file().unwrap_or_default());
    }
    form.filter(|_| parser.is_done()).map(|form| (form, file)).ok_or(FormError::Malformed)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TYPE: &str = "multipart/form-data; charset=utf-8; boundary=\"xx\"";

    fn field(name: &str, value: &str) -> String {
        format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    }

    fn error(body: &str) -> Option<FormError> {
        parse_in_steps(TYPE, body.as_bytes(), 100).err()
    }

    #[test]
    fn file_names_lose_their_directories() {
        for (sent, name) in [("a;b.txt", "a;b.txt"), ("C:\\dir\\ü.txt", "ü.txt"), ("x/a\\\"b", "a\"b")] {
            let body =
                format!("--xx\r\ncontent-disposition: form-data; filename=\"{sent}\"; name=File\r\n\r\n\r\n--xx--");
            assert_eq!(parse_in_steps(TYPE, body.as_bytes(), 3).unwrap().0.file_name, name);
        }
    }

    #[test]
    fn malformed_and_oversized_forms_are_refused() {
        let file = format!("{}--xx--", field("file", "x"));
        assert_eq!(error(&format!("{}{file}", field("a", "").repeat(FORM_FIELDS_MAX))), None);
        assert_eq!(error(&format!("{}{file}", field("a", "").repeat(FORM_FIELDS_MAX + 1))), Some(FormError::TooLong));
        assert_eq!(error(&format!("{}{file}", field("a", &"x".repeat(FORM_FIELDS_LEN_MAX)))), Some(FormError::TooLong));
        assert_eq!(error(&format!("{}--xx--", field("key", "k"))), Some(FormError::NoFile));
        assert_eq!(error(&field("file", "cut off")), Some(FormError::Malformed));
        assert_eq!(error("--xx\r\nContent-Type: text/plain\r\n\r\nx\r\n--xx--"), Some(FormError::Malformed));
        assert!(FormParser::new("multipart/form-data").is_err());
    }

    proptest! {
        #[test]
        fn a_form_is_read_as_it_was_written(
            values in prop::collection::vec("(\r\n|--|x|ü|\r\n--xxy){0,6}", 1..5), step in 1..40_usize,
        ) {
            prop_assume!(values.iter().all(|value| {
                let value = format!("{value}\r\n");
                !value.contains("\r\n--xx\r\n") && !value.contains("\r\n--xx--")
            }));
            let (file, values) = values.split_last().unwrap();
            let fields: String = values.iter().map(|value| field("Name", value)).collect();
            let body = format!("preamble\r\n{fields}{}{}--xx--\r\n", field("file", file), field("submit", "ignored"));
            let (form, content) = parse_in_steps(TYPE, body.as_bytes(), step).unwrap();
            prop_assert_eq!(form.fields, values.iter().map(|value| ("name".to_owned(), value.clone())).collect::<Vec<_>>());
            prop_assert_eq!(content, file.as_bytes());
        }
    }
}
