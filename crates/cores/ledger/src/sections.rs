//! Texts with signed parts in them, each verbatim in a marked section: `docs/internals/formats/evidence.md`, Shape. What the parts say is not known here.

use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::receipt::{Receipt, ReceiptError};

/// What stands before a line that begins with a dash.
const ESCAPE: &str = "- ";
/// Characters of base64 on a line.
const LINE_LEN: usize = 76;
/// Bytes of a text, but of a history.
pub(crate) const TEXT_LEN_MAX: usize = 1024 * 1024;
/// Sections of a text, but of a history.
pub const SECTIONS_MAX: usize = 32;

pub(crate) const ORDER_KEY: &str = "ORDER KEY";
pub(crate) const LOG_PROOF: &str = "LOG PROOF";
pub(crate) const CHECKPOINT: &str = "CHECKPOINT";
pub(crate) const RECEIPT: &str = "ENTANGLE RECEIPT";
pub(crate) const RECORDS: &str = "JOURNAL RECORDS";

/// Why a text has not the shape of one with sections.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SectionError {
    /// Over the limit of its kind.
    #[error("a text of {0} bytes is over the limit")]
    TooLong(usize),
    /// Not UTF-8.
    #[error("it is not UTF-8 text")]
    Characters,
    /// Another first line.
    #[error("the first line is not {0}: it is another kind of file, or another version")]
    Header(&'static str),
    /// A line outside the sections that is no comment, or a section without an end.
    #[error("line {0}: it belongs to no section, or the section is truncated")]
    Line(usize),
    /// Too many sections, or none.
    #[error("it has {0} sections")]
    Count(usize),
    /// Something else than base64 where that belongs.
    #[error("section {0} is not base64")]
    Base64(usize),
}

/// A marked part of a text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Section {
    pub(crate) label: String,
    /// Its lines, each with its newline.
    pub(crate) body: String,
}

impl Section {
    pub(crate) fn new(label: &str, body: String) -> Self {
        Self { label: label.to_owned(), body }
    }

    /// A section that holds bytes.
    pub(crate) fn of_bytes(label: &str, bytes: &[u8]) -> Self {
        Self::new(label, Wrapped(&STANDARD.encode(bytes)).to_string())
    }

    /// The inverse of [`Section::of_bytes`]; `number`: which section it is.
    pub(crate) fn bytes(&self, number: usize) -> Result<Vec<u8>, SectionError> {
        let encoded: String = self.body.lines().collect();
        STANDARD.decode(encoded).map_err(|_| SectionError::Base64(number))
    }
}

/// The first line that a text must have, and how long it may be: in bytes and in sections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Form {
    pub(crate) header: &'static str,
    pub(crate) len_max: usize,
    pub(crate) sections_max: usize,
}

impl Form {
    /// Whether the text says that it is one of this kind.
    pub(crate) fn is_of(&self, bytes: &[u8]) -> bool {
        bytes
            .strip_prefix(self.header.as_bytes())
            .is_some_and(|rest| rest.starts_with(b"\n") || rest.starts_with(b"\r\n"))
    }

    /// The sections of a text, at least one. Never panics, whatever the bytes.
    pub(crate) fn read(&self, bytes: &[u8]) -> Result<Vec<Section>, SectionError> {
        if bytes.len() > self.len_max {
            return Err(SectionError::TooLong(bytes.len()));
        }
        let text = str::from_utf8(bytes).map_err(|_| SectionError::Characters)?;
        let mut lines = text.lines().zip(1..);
        if lines.next().map(|(line, _)| line) != Some(self.header) {
            return Err(SectionError::Header(self.header));
        }
        let mut sections = Vec::new();
        while let Some((line, number)) = lines.next() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let label = line.strip_prefix("-----BEGIN ").and_then(|rest| rest.strip_suffix("-----"));
            let mut section = Section::new(label.ok_or(SectionError::Line(number))?, String::new());
            let end = format!("-----END {}-----", section.label);
            loop {
                let (line, number) = lines.next().ok_or(SectionError::Line(number))?;
                if line == end {
                    break;
                }
                let line =
                    if line.starts_with('-') { unescaped(line).ok_or(SectionError::Line(number))? } else { line };
                section.body.push_str(line);
                section.body.push('\n');
            }
            sections.push(section);
            if sections.len() > self.sections_max {
                return Err(SectionError::Count(sections.len()));
            }
        }
        if sections.is_empty() { Err(SectionError::Count(0)) } else { Ok(sections) }
    }

    /// A text of nothing but receipts.
    pub(crate) fn write_receipts(&self, receipts: &[Receipt]) -> Result<String, ReceiptError> {
        let sections = receipts.iter().map(|receipt| Ok(Section::of_bytes(RECEIPT, &receipt.to_bytes()?)));
        let sections: Vec<Section> = sections.collect::<Result<_, ReceiptError>>()?;
        Ok(self.write("Verify with: entangle receipt verify FILE --trust-file TRUST_FILE", sections))
    }

    /// The inverse of [`Form::read`], with a comment that says what to do with the text.
    pub(crate) fn write(&self, comment: &str, sections: impl IntoIterator<Item = Section>) -> String {
        let mut out = format!("{}\n# {comment}\n", self.header);
        for Section { label, body } in sections {
            out.push_str(&format!("\n-----BEGIN {label}-----\n"));
            for line in body.split_inclusive('\n') {
                out.push_str(if line.starts_with('-') { ESCAPE } else { "" });
                out.push_str(line);
            }
            out.push_str(&format!("-----END {label}-----\n"));
        }
        out
    }
}

/// A line of a section that begins with a dash. Whoever signs a checkpoint may put any line into it, also one that looks like the end of the
/// section, and must not escape by that.
fn unescaped(line: &str) -> Option<&str> {
    line.strip_prefix(ESCAPE).filter(|line| line.starts_with('-'))
}

/// Base64 in lines of a length that mail and terminals leave alone.
pub(crate) struct Wrapped<'a>(pub(crate) &'a str);

impl fmt::Display for Wrapped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        while !rest.is_empty() {
            let (line, left) = rest.split_at(rest.len().min(LINE_LEN));
            writeln!(f, "{line}")?;
            rest = left;
        }
        Ok(())
    }
}
