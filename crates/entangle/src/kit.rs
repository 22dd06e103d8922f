//! The recovery kit and its text (`docs/internals/formats/kit.md`).

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::console::{escaped, wrap};
use crate::when;

const VERSION_PREFIX: &str = "entangle-kit-v";
const VERSION: &str = "1";
const BEGIN: &str = "-----BEGIN ENTANGLE RECOVERY KIT-----";
const END: &str = "-----END ENTANGLE RECOVERY KIT-----";
const LINE_LEN: usize = 64;
const PREAMBLE_WIDTH: usize = 100;
const ID_LEN: usize = 12;

/// What opens a cluster's backups, and the file that describes its hosts. Its `Debug` form omits the secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kit {
    /// The first digits of the checksum that it was read with. It is no secret.
    #[serde(skip)]
    pub(crate) id: String,
    pub(crate) cluster: String,
    pub(crate) created_ms: u64,
    /// The URL of the root group's repository.
    pub(crate) repository: String,
    pub(crate) store_endpoint: Option<String>,
    pub(crate) store_region: Option<String>,
    /// The text of a credentials file; `None` for those of the environment.
    pub(crate) credentials: Option<String>,
    /// The text of a key file.
    pub(crate) backup_key: String,
    pub(crate) cluster_file: Option<String>,
    /// What a recovery needs besides, as sentences.
    #[serde(default)]
    pub(crate) lacks: Vec<String>,
}

/// Why a text is not a usable kit. No message quotes the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Malformed {
    NoKit,
    NoBeginning,
    NoEnd,
    Several,
    Damaged,
    TooNew,
}

impl Kit {
    /// The ID, and the text to store.
    pub(crate) fn encode(&self) -> (String, String) {
        let fields = serde_json::to_string(self).expect("a kit has only strings and numbers");
        let content = format!("{VERSION_PREFIX}{VERSION}\n{fields}\n");
        let checksum = checksum(&content);
        let id = checksum[..ID_LEN].to_owned();
        let mut text = self.preamble(&id) + BEGIN + "\n";
        for line in format!("{content}{checksum}\n").as_bytes().chunks(LINE_LEN / 4 * 3) {
            text += &STANDARD.encode(line);
            text.push('\n');
        }
        (id, text + END + "\n")
    }

    /// Finds the kit in a text, whatever was put around it and however its lines were broken or quoted.
    pub(crate) fn decode(text: &str) -> Result<Self, Malformed> {
        let (text, begin, end) = (digits(text), digits(BEGIN), digits(END));
        let mut blocks = text.split(begin.as_str()).skip(1).map(|rest| Some(rest.split_once(end.as_str())?.0));
        let block = match blocks.next() {
            None if text.contains(end.as_str()) => return Err(Malformed::NoBeginning),
            None => return Err(Malformed::NoKit),
            Some(block) => block.ok_or(Malformed::NoEnd)?,
        };
        if blocks.any(|other| other != Some(block)) {
            return Err(Malformed::Several);
        }
        let bytes = STANDARD_NO_PAD.decode(block).map_err(|_| Malformed::Damaged)?;
        let payload = String::from_utf8(bytes).map_err(|_| Malformed::Damaged)?;
        let (content, stated) = split_checksum(&payload).ok_or(Malformed::Damaged)?;
        if checksum(content) != stated {
            return Err(Malformed::Damaged);
        }
        match content.strip_prefix(VERSION_PREFIX).and_then(|rest| rest.split_once('\n')) {
            Some((VERSION, fields)) => {
                let kit = serde_json::from_str(fields).map_err(|_| Malformed::Damaged)?;
                Ok(Self { id: stated[..ID_LEN].to_owned(), ..kit })
            }
            Some(_) => Err(Malformed::TooNew),
            None => Err(Malformed::Damaged),
        }
    }

    /// For the person who finds the kit. Readers ignore it.
    fn preamble(&self, id: &str) -> String {
        let mut text = format!(
            "Entangle recovery kit {id}\n\n\
             cluster     {}\nwritten     {}\nrepository  {}\n\n\
             SECRET: this text is not encrypted, and it opens every backup of the cluster.\n\
             Keep it away from the cluster's hosts, for example in a password manager.\n\n\
             To test it:                   entangle kit check FILE\n\
             After the loss of all hosts:  entangle restore --kit FILE\n\n",
            escaped(&self.cluster),
            when::format(self.created_ms),
            escaped(&self.repository)
        );
        if !self.lacks.is_empty() {
            text += &format!("{}\n", describe_lacks(&self.lacks));
        }
        text
    }
}

/// A heading and a list; nothing for a kit that lacks nothing.
pub(crate) fn describe_lacks(lacks: &[String]) -> String {
    if lacks.is_empty() {
        return String::new();
    }
    let item = |lack: &String| format!("  - {}\n", wrap(&escaped(lack), PREAMBLE_WIDTH, "    "));
    format!(
        "A recovery also needs the following, which is not in the kit:\n{}",
        String::from_iter(lacks.iter().map(item))
    )
}

impl fmt::Debug for Kit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kit").field("id", &self.id).field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoKit => "it is not a recovery kit, because it has no line BEGIN ENTANGLE RECOVERY KIT",
            Self::NoBeginning => "the beginning of the kit is missing; copy it again with its BEGIN line",
            Self::NoEnd => "the kit is cut off, as by a note's length limit; copy it again with its END line",
            Self::Several => "it holds several different kits; save the one that you mean in a file of its own",
            Self::Damaged => "the kit is damaged: its checksum does not match; copy it again, or use another copy",
            Self::TooNew => "the kit was written by a newer release of entangle; install that release",
        })
    }
}

/// The Base64 digits of a text. An export as JSON writes line breaks as `\n`, whose letter is not such a digit.
fn digits(text: &str) -> String {
    let mut text = ["\\n", "\\r", "\\t"].into_iter().fold(text.to_owned(), |text, escape| text.replace(escape, ""));
    text.retain(|found| found.is_ascii_alphanumeric() || matches!(found, '+' | '/'));
    text
}

/// The lines before the last one, with their line breaks, and the last line without its own.
fn split_checksum(payload: &str) -> Option<(&str, &str)> {
    let lines = payload.strip_suffix('\n')?;
    Some(lines.split_at(lines.rfind('\n')? + 1))
}

fn checksum(content: &str) -> String {
    hex::encode(Sha256::digest(content))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(crate) mod tests {
    use super::*;

    /// The kit of `docs/internals/formats/kit.md`.
    pub(crate) fn example() -> Kit {
        Kit {
            id: String::new(),
            cluster: "000102030405060708090a0b0c0d0e0f".to_owned(),
            created_ms: 1_799_400_000_000,
            repository: "s3://acme-backups/entangle".to_owned(),
            store_endpoint: None,
            store_region: Some("eu-west-1".to_owned()),
            credentials: Some("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hush\n".to_owned()),
            backup_key: "0123456789abcdef0123456789abcdef".to_owned(),
            cluster_file: None,
            lacks: Vec::new(),
        }
    }

    fn block_of(content: &str) -> String {
        format!("{BEGIN}\n{}\n{END}\n", STANDARD.encode(format!("{content}{}\n", checksum(content))))
    }

    #[test]
    fn the_documented_kit_is_what_is_written_and_read() {
        let page = include_str!("../../../docs/internals/formats/kit.md");
        let (id, text) = example().encode();
        let block = &text[text.find(BEGIN).unwrap()..];
        assert!(page.contains(block), "{block}");
        assert_eq!(Kit::decode(block), Ok(Kit { id, ..example() }));
    }

    #[test]
    fn a_kit_survives_notes_mail_and_exports() {
        let file = Some("# Zürich\r\n[members]\n".to_owned());
        let kit = Kit { cluster_file: file, lacks: vec!["The key service.".to_owned()], ..example() };
        let (id, text) = kit.encode();
        let expected = Kit { id, ..kit };
        assert!(!text.contains("hush") && !format!("{expected:?}").contains("hush"));
        let narrow: String = text.replace('\n', " ").chars().flat_map(|found| [found, '\n']).collect();
        for saved in [
            format!("\u{feff}{}", text.replace('\n', "\r\n")),
            text.replace('\n', " "),
            text.replace('\n', ""),
            text.replace('\n', "\n> "),
            text.replace(' ', "\u{a0}").replace("-----", "—–"),
            format!("Ask the storage team.\n```\n{text}```\nChecked in May."),
            serde_json::json!({ "notes": text.replace('\n', "\r\n\t") }).to_string().replace('/', "\\/"),
            text.repeat(2),
            narrow,
        ] {
            assert_eq!(Kit::decode(&saved).as_ref(), Ok(&expected), "{saved}");
        }
    }

    #[test]
    fn no_changed_or_missing_digit_goes_unnoticed() {
        let (_, text) = example().encode();
        let block = text.find(BEGIN).unwrap() + BEGIN.len()..text.find(END).unwrap();
        for at in block.filter(|at| !matches!(text.as_bytes()[*at], b'\n' | b'=')) {
            for digit in ["", if text.as_bytes()[at] == b'A' { "B" } else { "A" }] {
                let changed = format!("{}{digit}{}", &text[..at], &text[at + 1..]);
                assert_eq!(Kit::decode(&changed), Err(Malformed::Damaged), "at {at}");
            }
        }
    }

    #[test]
    fn each_fault_has_its_cause() {
        let (_, text) = example().encode();
        let (_, other) = Kit { created_ms: 1, ..example() }.encode();
        for (text, cause) in [
            (String::new(), Malformed::NoKit),
            (text[..text.len() - 100].to_owned(), Malformed::NoEnd),
            (text[text.len() - 100..].to_owned(), Malformed::NoBeginning),
            (format!("{text}{other}"), Malformed::Several),
            (format!("{BEGIN}{END}"), Malformed::Damaged),
            (block_of("entangle-kit-v1\n{}\n"), Malformed::Damaged),
            (block_of("entangle-kit-v2\nanything\n"), Malformed::TooNew),
        ] {
            assert_eq!(Kit::decode(&text), Err(cause), "{text}");
        }
        let fields = serde_json::to_string(&example()).unwrap().replacen('{', "{\"later\":1,", 1);
        assert!(Kit::decode(&block_of(&format!("entangle-kit-v1\n{fields}\n"))).is_ok());
    }
}
