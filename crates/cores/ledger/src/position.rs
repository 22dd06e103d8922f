//! A position in a log, as whoever follows it carries it from node to node: a short text. It names the log, so that no other one takes
//! it, and tells enough of the last entry before it to notice that a log has come to have another history.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use types::Timestamp;

/// A place between two entries, or at an end of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position {
    /// Entries before it.
    pub index: u64,
    /// The timestamp of the last of them; zero if there is none.
    pub timestamp: Timestamp,
}

/// Writes and reads the positions of one log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tokens {
    tag: [u8; 7],
}

/// Why a text is no position in this log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PositionError {
    /// It is none at all.
    #[error("it is not a position")]
    Malformed,
    /// It was written by a newer build.
    #[error("its version {0} is not known to this build")]
    Version(u8),
    /// It is one in another log.
    #[error("it belongs to another cluster")]
    OtherLog,
}

impl Tokens {
    /// The version byte that opens every token.
    pub const VERSION: u8 = 1;
    /// Characters of a token.
    pub const LEN: usize = 32;

    /// Those of the log with this origin.
    #[must_use]
    pub fn new(origin: &str) -> Self {
        let hash = Sha256::new().chain_update(b"entangle/position/v1\n").chain_update(origin).finalize();
        let mut tag = [0; 7];
        tag.copy_from_slice(&hash[..7]);
        Self { tag }
    }

    /// The text of a position: letters, digits, `-` and `_`.
    #[must_use]
    pub fn token(&self, position: Position) -> String {
        let mut bytes = [0; 24];
        bytes[0] = Self::VERSION;
        bytes[1..8].copy_from_slice(&self.tag);
        bytes[8..16].copy_from_slice(&position.index.to_be_bytes());
        bytes[16..].copy_from_slice(&position.timestamp.0.to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The inverse of [`Tokens::token`].
    pub fn position(&self, token: &str) -> Result<Position, PositionError> {
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| PositionError::Malformed)?;
        let bytes: [u8; 24] = bytes.try_into().map_err(|_| PositionError::Malformed)?;
        if bytes[0] != Self::VERSION {
            return Err(PositionError::Version(bytes[0]));
        }
        if bytes[1..8] != self.tag {
            return Err(PositionError::OtherLog);
        }
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[at..at + 8]);
            u64::from_be_bytes(word)
        };
        Ok(Position { index: word(8), timestamp: Timestamp(word(16)) })
    }
}
