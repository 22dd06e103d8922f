//! The errors of the Raft engine's internal operations.

use core::fmt::Display;

use super::network::CallFailed;
use super::wire::Answer;
use crate::error::WriteError;
use crate::group::transfer::fetch::FetchError;

/// Why an operation of the Raft engine failed. The text is sent to the peer that asked.
#[derive(Debug, thiserror::Error)]
pub(super) enum RaftFailure {
    #[error("the raft library: {0}")]
    Library(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Malformed(&'static str),
    #[error("there is no leader")]
    NoLeader,
    #[error("the response does not match the request")]
    WrongResponse,
    #[error("the new epoch has no entry")]
    NoEntry,
    #[error("the link is closed")]
    LinkClosed,
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Call(#[from] CallFailed),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl RaftFailure {
    pub(super) fn library(error: impl Display) -> Self {
        Self::Library(error.to_string())
    }
}

impl From<RaftFailure> for Answer {
    fn from(failure: RaftFailure) -> Self {
        Self::Refused(failure.to_string())
    }
}
