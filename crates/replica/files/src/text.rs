//! Text as editors and shells save it: UTF-8 or UTF-16, with or without a byte order mark, with any line ending.

use std::io::{self, ErrorKind, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// Bytes of the largest file that [`read_text`] accepts.
pub const TEXT_LEN_MAX: u64 = 16 * 1024 * 1024;

/// Reads and [decodes](decode) a text file. The result is wiped when dropped, because many of these files hold secrets.
/// A secret of a [sealed](crate::sealed) keys directory is decrypted.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<Zeroizing<String>> {
    crate::sealed::read(path.as_ref())
}

/// [`read_text`] for a stream, such as standard input.
pub fn read_text_from(source: impl Read) -> io::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(8 * 1024));
    source.take(TEXT_LEN_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > TEXT_LEN_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "the file is larger than 16 MiB"));
    }
    Ok(decode(&bytes))
}

/// Returns the text as UTF-8 with LF line endings and without a byte order mark.
///
/// Invalid sequences become U+FFFD. A comment in a legacy code page therefore does no harm, and the caller's parser
/// rejects such bytes anywhere else.
#[must_use]
pub fn decode(bytes: &[u8]) -> Zeroizing<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units = bytes.as_chunks().0.iter().copied().map(unit);
        char::decode_utf16(units).map(|found| found.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    };
    let text: Zeroizing<String> = Zeroizing::new(match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    });
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    // Files that were concatenated, such as a certificate chain, can have a byte order mark on any line.
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\u{feff}' if plain.is_empty() || plain.ends_with('\n') => {}
            '\r' if matches!(characters.peek(), Some('\n' | '\r')) => {}
            '\r' => plain.push('\n'),
            other => plain.push(other),
        }
    }
    plain
}
