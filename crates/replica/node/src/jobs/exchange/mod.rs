//! The exchange between groups (`docs/internals/formats/groups-exchange.md`). A cluster of one group runs none of it.
//!
//! | file | where | purpose |
//! | --- | --- | --- |
//! | `follow.rs` | outside the root | polls the root for the map and for deliveries |
//! | `outbox.rs` | in the root | serves those polls |
//! | `announce.rs` | in the root | tells the groups where the root is |
//! | `adopt.rs` | everywhere | sends a group's rows to a restored root |
//! | `rescued.rs` | everywhere | keeps a rescued node from replacing a group that has a quorum |
//! | `usage.rs` | everywhere | collects the usage of other shards, for quotas |
//! | `serve.rs` | everywhere | decodes calls, and checks who may make them |

mod adopt;
mod announce;
mod follow;
mod outbox;
mod rescued;
mod serve;
mod usage;

use std::sync::Arc;

use super::runner;
use crate::group::handle::Group;
use crate::host::progress;
pub(crate) use serve::serve;

/// Starts the jobs between groups once the cluster has several.
pub(super) fn spawn(group: &Arc<Group>) {
    runner::once(group, "group-start", |group| async move { start_with_groups(&group).await });
}

async fn start_with_groups(group: &Arc<Group>) {
    loop {
        let seen = group.state.overlay.shared_generation();
        if group.cluster.has_groups() {
            break;
        }
        progress::waiting("the cluster has one group", group.state.overlay.shared_changed(seen)).await;
    }
    if group.cluster.is_root() {
        announce::spawn(group);
    } else {
        follow::spawn(group);
    }
    usage::spawn(group);
}
