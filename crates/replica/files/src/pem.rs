//! Certificates as people save or paste them: PEM in any layout, or one certificate in DER.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::text::{TEXT_LEN_MAX, decode};

const BEGIN: &str = "-----BEGINCERTIFICATE-----";
const END: &str = "-----ENDCERTIFICATE-----";

/// Why a text gives no certificates. No message quotes the text, which may also hold a private key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PemError {
    /// The text has no block `CERTIFICATE`.
    #[error("it holds no certificate in PEM form")]
    Empty,
    /// The block with this number, counted from 1, cannot be decoded.
    #[error("certificate {0} in it is damaged or cut off")]
    Damaged(usize),
}

/// The certificates of a file in DER, at least one. Wrong content gives [`ErrorKind::InvalidData`].
pub fn read_certificates(path: impl AsRef<Path>) -> io::Result<Vec<Vec<u8>>> {
    let mut bytes = zeroize::Zeroizing::new(Vec::new());
    File::open(path)?.take(TEXT_LEN_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > TEXT_LEN_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "the file is larger than 16 MiB"));
    }
    if is_certificate(&bytes) {
        return Ok(vec![bytes.to_vec()]);
    }
    certificates(&decode(&bytes)).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

/// The certificates of a text in DER, at least one. Other blocks, and text between blocks, are skipped.
///
/// White space has no meaning, so the text may be indented as in YAML, or on one line as in JSON or a variable.
pub fn certificates(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
    // A certificate that is commented out must not be trusted.
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let compact: String = lines.flat_map(str::chars).filter(|found| !found.is_whitespace()).collect();
    let compact = compact.replace("\\r", "").replace("\\n", "");
    let mut found = Vec::new();
    for block in compact.split(BEGIN).skip(1) {
        let der = block.split_once(END).and_then(|(digits, _)| STANDARD.decode(digits).ok());
        found.push(der.filter(|der| is_certificate(der)).ok_or(PemError::Damaged(found.len() + 1))?);
    }
    if found.is_empty() { Err(PemError::Empty) } else { Ok(found) }
}

/// PEM as RFC 7468 wants it written.
#[must_use]
pub fn to_text(certificates: &[impl AsRef<[u8]>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        text.extend(certificate.as_ref().chunks(48).map(|line| STANDARD.encode(line) + "\n"));
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

/// Whether the bytes are one whole ASN.1 sequence that begins with another. A lost line or a private key is not.
fn is_certificate(der: &[u8]) -> bool {
    match der {
        [0x30, 0x81, len, rest @ ..] => rest.len() == usize::from(*len) && rest.starts_with(&[0x30]),
        [0x30, 0x82, high, low, rest @ ..] => {
            rest.len() == usize::from(u16::from_be_bytes([*high, *low])) && rest.starts_with(&[0x30])
        }
        _ => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn der(fill: u8) -> Vec<u8> {
        [&[0x30, 0x82, 1, 0, 0x30][..], &[fill; 255]].concat()
    }

    #[test]
    fn the_layout_of_a_bundle_does_not_matter() {
        let (both, file) = ([der(1), der(0xff)], tempfile::NamedTempFile::new().unwrap());
        let text = to_text(&both);
        for saved in [
            text.replace('\n', " \r\n"),
            format!("ca.crt: |\n    {}", text.replace('\n', "\n    ")),
            text.replace('\n', " "),
            format!("{{\"ca\": {text:?}}}"),
            text.replace("-----\n-----", "----------"),
            format!("subject=CN = old\n# {}\n{text}", to_text(&[der(2)]).replace('\n', "\n# ")),
        ] {
            std::fs::write(&file, &saved).unwrap();
            assert_eq!(read_certificates(&file).unwrap(), both, "{saved}");
        }
        std::fs::write(&file, der(1)).unwrap();
        assert_eq!(read_certificates(&file).unwrap(), [der(1)]);
    }

    #[test]
    fn a_damaged_certificate_is_not_skipped() {
        let text = to_text(&[der(1), der(2)]);
        let mut lines: Vec<_> = text.lines().collect();
        lines.remove(11);
        assert_eq!(certificates(&lines.join("\n")), Err(PemError::Damaged(2)));
        assert_eq!(certificates(&text[..text.len() - 30]), Err(PemError::Damaged(2)));
        assert_eq!(certificates(&text.replace("CERTIFICATE", "PRIVATE KEY")), Err(PemError::Empty));
    }
}
