//! Whether the target of a move can open the SSE-KMS versions that it is to get.

use catalog::usage::keys::{Need, ServiceKey};
use futures::future::join_all;
use node::Node;
use types::GroupId;

/// Keys that are tried for one source and one target.
const KEYS_MAX: usize = 64;

/// Returns what an administrator must accept before these versions go from one group to the named other.
pub(super) async fn objections(
    node: &Node,
    from: GroupId,
    (to, name): (GroupId, &str),
    needed: &[(ServiceKey, Need)],
) -> Vec<String> {
    let trials: Vec<_> = needed.iter().take(KEYS_MAX).map(|needed| objection(node, from, (to, name), needed)).collect();
    let excess = (needed.len() > KEYS_MAX)
        .then(|| format!("only {KEYS_MAX} of {} needed KMS keys were tried in the group {name}", needed.len()));
    join_all(trials).await.into_iter().flatten().chain(excess).collect()
}

async fn objection(
    node: &Node,
    from: GroupId,
    (to, name): (GroupId, &str),
    (key, need): &(ServiceKey, Need),
) -> Option<String> {
    let finding = match node.try_kms_keys(to, need.envelopes()).await {
        Ok(trial) if trial.failed > 0 => "cannot use",
        Ok(trial) if trial.unasked == 0 => return None,
        _ => "could not be asked to try",
    };
    // A move needs no key, so it may take along what is unreadable already.
    let is_lost = node.try_kms_keys(from, need.envelopes()).await.is_ok_and(|trial| trial.opened == 0);
    let versions = if need.versions == 1 { "version needs" } else { "versions need" };
    (!is_lost).then(|| {
        format!("a member of the group {name} {finding} the KMS key {key}, which {} {versions}", need.versions)
    })
}
