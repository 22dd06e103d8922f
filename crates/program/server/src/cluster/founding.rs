//! The cluster's side of a join that crosses groups: the first node of a new group, a node that belongs to another group than the
//! contacted one, and a node that was restored from a backup.

use catalog::rows::GroupRow;
use mesh::links::{Newcomer, RefusalKind};
use node::Node;
use types::command::{Member, PutNode};
use types::groups::{Founding, GroupOp, GroupRefusal, GroupState};
use types::limits::{MESH_ADDRESSES_MAX, MESH_REASON_LEN_MAX};
use types::{Epoch, GroupId, Outcome, Refusal, ReplicaId};

use super::admission::{ADMIT_TIMEOUT, Rejection, busy, other, rejection_of};
use super::handshake::Introduction;
use super::record::{KnownNode, Origin};

/// Handles a token of another group than this node's. In the root, the first such token starts its group. Everybody else is
/// sent on.
pub(super) async fn found_group(
    node: &Node,
    newcomer: &Newcomer,
    introduction: &Introduction,
) -> Result<(KnownNode, Origin), Rejection> {
    if node.group_id() != GroupId::ROOT {
        let is_complete = node.map().group(newcomer.group).is_some_and(|group| group.state == GroupState::Complete);
        return Err(redirect(node, if is_complete { newcomer.group } else { GroupId::ROOT }));
    }
    let replica = newcomer.group.first_replica();
    let founder = KnownNode {
        replica,
        name: newcomer.name.clone(),
        region: introduction.region.clone(),
        key: introduction.key,
        mesh: introduction.mesh.clone(),
        founder: true,
    };
    in_time(async {
        let row = group_row(node, newcomer.group).await?;
        if introduction.restores.is_some() {
            return Err(redirect(node, newcomer.group));
        }
        if row.state == GroupState::Waiting {
            check_founder(node, &row, introduction)?;
            return found(node, newcomer, &founder).await;
        }
        // A signing key is public. Only the token's row shows that this is the first node, which has lost its response.
        let used = node.token_use(&newcomer.token).map_err(busy)?;
        let is_first = row.founded.is_some_and(|(_, last)| last.founder.member == founder.member(node.cluster()));
        if is_first && used.is_some_and(|used| used.identity == newcomer.key) {
            Ok(())
        } else {
            Err(redirect(node, newcomer.group))
        }
    })
    .await?;
    Ok((founder, Origin { root: root_addresses(node)?, first_token: Some(newcomer.token) }))
}

/// Spends the token of a node that was restored as `replica` of another group. The node itself tells the root when it starts.
pub(super) async fn admit_restored(
    node: &Node,
    newcomer: &Newcomer,
    replica: ReplicaId,
    introduction: &Introduction,
) -> Result<Origin, Rejection> {
    let (group, at_root) = (GroupId::of(replica), node.group_id() == GroupId::ROOT);
    if at_root == (group == GroupId::ROOT) {
        return Err(other(
            "the root is restored with a token of another group, and other groups with one of the root".to_owned(),
        ));
    }
    in_time(async {
        let mut part = None;
        let highest = if at_root {
            let row = group_row(node, group).await?;
            check_region(&row, &introduction.region)?;
            part = node.part_to_restore(&row).map_err(busy)?.filter(|_| introduction.wants_part);
            row.highest
        } else {
            let map = node.map();
            let members = map.group(group).into_iter().flat_map(|root| &root.members);
            members.map(|known| known.member.replica).fold(node.root_founder().map_err(busy)?, ReplicaId::max)
        };
        let highest = highest.max(group.first_replica());
        if replica <= highest {
            let part = part.map(|part| format!(" {part}")).unwrap_or_default();
            return Err((RefusalKind::NumberUsed, format!("{highest}{part}")));
        }
        spend_token(node, newcomer, replica).await
    })
    .await?;
    Ok(Origin { root: if at_root { root_addresses(node)? } else { Vec::new() }, first_token: None })
}

async fn found(node: &Node, newcomer: &Newcomer, founder: &KnownNode) -> Result<(), Rejection> {
    spend_token(node, newcomer, founder.replica).await?;
    let member: Member = founder.member(node.cluster());
    let mesh = founder.mesh.clone().unwrap_or_default();
    let founder = PutNode { member, region: founder.region.clone(), mesh, label: founder.name.clone() };
    let found = GroupOp::Found(Founding { group: newcomer.group, founder, epoch: Epoch(1) });
    match node.change_groups("", Vec::new(), found).await.map_err(busy)? {
        Outcome::Done => Ok(()),
        // Another node has been faster. This one joins it, and its token is good in that group.
        Outcome::Refused(Refusal::Group(GroupRefusal::Replaced)) => Err(redirect(node, newcomer.group)),
        refused => Err(rejection_of(refused)),
    }
}

async fn spend_token(node: &Node, newcomer: &Newcomer, replica: ReplicaId) -> Result<(), Rejection> {
    let spend =
        GroupOp::SpendToken { token: newcomer.token, expires_s: newcomer.expires_s, identity: newcomer.key, replica };
    match node.change_groups("", Vec::new(), spend).await.map_err(busy)? {
        Outcome::Done => Ok(()),
        refused => Err(rejection_of(refused)),
    }
}

/// Everything that can refuse a group's first node, checked before its token is spent.
fn check_founder(node: &Node, row: &GroupRow, introduction: &Introduction) -> Result<(), Rejection> {
    check_region(row, &introduction.region)?;
    root_addresses(node)?;
    // The new group would not be quarantined, and would send events to the targets of the copy's source.
    if node.is_quarantined() {
        return Err(other(
            "this cluster is a restored copy; run `entangle cluster release` before you start a new group".to_owned(),
        ));
    }
    if introduction.mesh.is_none() {
        return Err(other(
            "other nodes must be able to dial the first node of a group; give it --mesh-advertise".to_owned(),
        ));
    }
    let needed = node.cluster_version();
    if introduction.cluster_version < needed {
        return Err(other(format!("the root group has cluster version {needed}; start this node with a newer build")));
    }
    // The node would not get a key that is only prepared, and could then no longer reach the root.
    if node.is_rotating_keys().map_err(busy)? {
        return Err(busy(
            "a key rotation is in progress; if it was interrupted, run `entangle cluster rotate-keys` again",
        ));
    }
    Ok(())
}

fn check_region(row: &GroupRow, region: &str) -> Result<(), Rejection> {
    let (name, regions) = (&row.profile.name, &row.profile.regions);
    if regions.is_empty() || regions.iter().any(|allowed| allowed == region) {
        return Ok(());
    }
    Err(other(format!(
        "the group {name} is limited to the regions {}, not \"{region}\"; see --region",
        regions.join(", ")
    )))
}

/// In the root, the current row of a group that was not removed.
async fn group_row(node: &Node, group: GroupId) -> Result<GroupRow, Rejection> {
    node.ready().map_err(busy)?;
    node.catch_up_shared().await.map_err(busy)?;
    let found = node.group_rows().map_err(busy)?.into_iter().find(|row| row.profile.group == group);
    found
        .filter(|row| row.state != GroupState::Removed)
        .ok_or_else(|| other(format!("this cluster has no group {group}; `entangle group list` shows its groups")))
}

fn root_addresses(node: &Node) -> Result<Vec<String>, Rejection> {
    let addresses = node.group_addresses(GroupId::ROOT);
    if addresses.is_empty() {
        Err(busy("no member of the root group has advertised an address yet"))
    } else {
        Ok(addresses)
    }
}

fn redirect(node: &Node, group: GroupId) -> Rejection {
    match fit(node.group_addresses(group)) {
        none if none.is_empty() => busy(format!("no address of group {group} is known here")),
        addresses => (RefusalKind::Elsewhere, addresses),
    }
}

/// As many addresses as a refusal can carry, newest member first.
fn fit(addresses: Vec<String>) -> String {
    let mut len = 0;
    let fits = |address: &String| {
        len += address.len() + 1;
        len <= MESH_REASON_LEN_MAX
    };
    addresses.into_iter().rev().take(MESH_ADDRESSES_MAX).take_while(fits).collect::<Vec<_>>().join(" ")
}

async fn in_time(work: impl Future<Output = Result<(), Rejection>>) -> Result<(), Rejection> {
    tokio::time::timeout(ADMIT_TIMEOUT, Box::pin(work)).await.map_err(|_| busy("its members did not agree in time"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_has_only_whole_addresses() {
        let long = |letter: &str| format!("{}:9700", letter.repeat(200));
        assert_eq!(fit(vec![long("a"), long("b"), long("c")]), format!("{} {}", long("c"), long("b")));
        assert_eq!(fit((1..=20).map(|port| format!("h:{port}")).collect()).split(' ').count(), MESH_ADDRESSES_MAX);
    }
}
