//! The exchange between groups (`docs/formats/groups-exchange.md`). A cluster of one group runs none of it.
//!
//! | file | where | purpose |
//! | --- | --- | --- |
//! | `follow.rs` | outside the root | polls the root for the map and for deliveries |
//! | `outbox.rs` | in the root | serves those polls |
//! | `announce.rs` | in the root | tells the groups where the root is |
//! | `adopt.rs` | everywhere | introduces a group to a restored root that does not know it |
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

use super::background::Background;
use crate::group::handle::Group;
pub(crate) use serve::serve;

/// Runs until the node stops.
pub(super) async fn run(background: Background) {
    let Some(group) = background.begin() else { return };
    // Its only error is that the node stops.
    let _ = group.host.lifetime.unless_stopped(Box::pin(exchange(&group))).await;
}

async fn exchange(group: &std::sync::Arc<Group>) {
    loop {
        let seen = group.state.overlay.shared_generation();
        if group.cluster.has_groups() {
            break;
        }
        group.state.overlay.shared_changed(seen).await;
    }
    if group.cluster.is_root() {
        tokio::join!(announce::run(group), usage::run(group));
    } else {
        tokio::join!(follow::run(group), follow::save_maps(group), usage::run(group));
    }
}
