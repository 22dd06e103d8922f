//! What the back ends share: one call, its limits and its errors.

use std::fmt::Display;
use std::time::Duration;

use zeroize::Zeroizing;

/// Bytes of the longest key name.
pub const KEY_NAME_LEN_MAX: usize = 512;
/// Bytes of the longest wrapped secret.
pub const WRAPPED_LEN_MAX: usize = 8192;
/// For one call, including its wait for other calls.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_CHARS_MAX: usize = 400;

pub(crate) type Outcome = Result<Zeroizing<Vec<u8>>, Error>;

#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) wraps: bool,
    pub(crate) key: &'a str,
    pub(crate) input: &'a [u8],
    pub(crate) context: &'a [(&'a str, &'a str)],
}

/// Why a call failed, or why settings are unusable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What callers branch on.
    pub kind: ErrorKind,
    /// One line for operators.
    pub message: String,
}

/// The kinds of [`Error`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The service is down or overloaded, or does not accept this node's credentials. This says nothing about the key.
    Unavailable,
    /// The key is disabled, or waits for its deletion.
    Disabled,
    /// The service does not let this node use the key.
    Denied,
    /// No key has this name.
    NotFound,
    /// The wrapped secret is damaged or belongs to another key or context, or a setting is wrong.
    Invalid,
}

impl ErrorKind {
    pub(crate) fn because(self, reason: impl Display) -> Error {
        let line = reason.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        Error {
            kind: self,
            message: line.chars().filter(|found| !found.is_control()).take(MESSAGE_CHARS_MAX).collect(),
        }
    }
}

/// Accepts the IDs, ARNs and aliases of AWS, and nothing that a URL or a program could take for a path or an option.
pub fn check_key_name(key: &str) -> Result<(), Error> {
    let is_valid = key.len() <= KEY_NAME_LEN_MAX
        && key.starts_with(|first: char| first.is_ascii_alphanumeric())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_.-".contains(&byte))
        && !key.contains("..");
    let rule = "a key name has up to 512 letters, digits and `:/_.-`, begins with a letter or a digit, and has no `..`";
    if is_valid { Ok(()) } else { Err(ErrorKind::NotFound.because(rule)) }
}
