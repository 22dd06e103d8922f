//! The backups of several groups fit together only if no keys changed groups between the first and the root's.

use std::cell::Cell;
use std::pin::Pin;

use bytes::Bytes;
use recovery::repository::{Source, SourceError};
use types::GroupId;

use crate::exit::{Exit, Failure};
use crate::remote::Remote;

/// The root as the source of a backup. It fails at the start, unless the last handover is still the expected one.
pub(super) struct Root {
    remote: Remote,
    expected: Option<String>,
    is_checked: Cell<bool>,
    has_moved: Cell<bool>,
}

impl Root {
    /// To be called before the first group is backed up.
    pub(super) async fn new(remote: &Remote) -> Result<Self, Failure> {
        let remote = remote.for_group(GroupId::ROOT.0)?;
        let expected = last_handover(&remote).await?;
        Ok(Self { remote, expected, is_checked: Cell::new(false), has_moved: Cell::new(false) })
    }

    /// Whether the backups of the other groups must be taken again.
    pub(super) fn has_moved(&self) -> bool {
        self.has_moved.get()
    }
}

impl Source for Root {
    fn call(&self, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, SourceError>> + '_>> {
        Box::pin(async move {
            let response = self.remote.call(request).await?;
            // The first request has fixed the root's state.
            if !self.is_checked.replace(true) && last_handover(&self.remote).await? != self.expected {
                self.has_moved.set(true);
                let sentence =
                    "buckets keep changing groups, so the groups' backups do not fit together; try again later";
                return Err(Failure::new(Exit::Unavailable, sentence).into());
            }
            Ok(response)
        })
    }
}

async fn last_handover(remote: &Remote) -> Result<Option<String>, Failure> {
    match remote.client.api().moves().await {
        Ok(moves) => Ok(moves.last_handover.clone()),
        // A release before 0.4.0 moves nothing.
        Err(client::Error::Refused(refusal)) if refusal.code == "NoSuchRoute" => Ok(None),
        Err(error) => Err(remote.failure(&error)),
    }
}
