//! Encodes commands for the consensus core.

use types::command::{CodecError, Genesis};
use types::limits::COMMAND_LEN_MAX;
use types::{Command, Op};

use crate::error::WriteError;
use crate::host::keys::random;

/// Encodes and hashes a command for the core.
pub fn submission(command: &Command) -> Result<dace::Submission, WriteError> {
    encode(command, command.encoded_len(), random())
}

/// The same for a command whose encoded length is known. See [`driver::submission_with`].
pub(crate) fn encode(command: &Command, len: usize, salt: [u8; 32]) -> Result<dace::Submission, WriteError> {
    driver::submission_with(command, len, salt, super::sha256::body_hash).map_err(unencodable)
}

/// The error for a command that cannot be encoded.
pub(crate) fn unencodable(error: CodecError) -> WriteError {
    match error {
        CodecError::TooLong(len) => WriteError::TooLarge { len, max: COMMAND_LEN_MAX },
        other => WriteError::Failed(other.to_string()),
    }
}

/// The command that founds a group.
pub(crate) fn founding(genesis: &Genesis) -> Result<(Command, dace::Submission), WriteError> {
    let op = Op::Genesis(genesis.clone());
    let command = Command {
        salt: random(),
        principal: String::new(),
        request: None,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    let submission = submission(&command)?;
    Ok((command, submission))
}
