//! The snapshots of several groups fit together only if the cluster's layout is the same before the first and after the last.

use types::GroupId;

use crate::exit::Failure;
use crate::remote::{GroupName, Remote, is_unknown_route};

/// Which groups exist, and which of them holds which keys.
#[derive(PartialEq, Eq)]
pub(super) struct Layout {
    /// The groups that have a node, the root first.
    pub(super) groups: Vec<GroupName>,
    last_handover: Option<String>,
}

impl Layout {
    pub(super) async fn read(remote: &Remote) -> Result<Self, Failure> {
        let groups = remote.groups().await?;
        let root = remote.for_group(GroupId::ROOT.0)?;
        let last_handover = match root.client.api().moves().await {
            Ok(moves) => moves.last_handover.clone(),
            // A release before 0.4.0 moves nothing.
            Err(error) if is_unknown_route(&error) => None,
            Err(error) => return Err(remote.failure(&error)),
        };
        Ok(Self { groups, last_handover })
    }
}
