//! Shares the node directory with a node that has joined but is not a member. That node has no state that lists later
//! nodes, and it must accept their links when one of them adds it to the group.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use types::command::PutNode;
use types::state::ReadError;

use super::Node;
use crate::group::members::Members;
use crate::net::requests::Request;
use crate::net::responses::Directory;

/// Nodes in one answer: members, and the newest of those that wait.
const NODES_MAX: usize = 256;
/// How long an answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The directory without those that have left.
pub(crate) fn answer(members: &Members) -> Result<Directory, ReadError> {
    let membership = members.current();
    let departed = members.departed()?;
    let rows = members.nodes()?;
    let is_there = |node: &PutNode| !departed.contains(&node.member.replica);
    let mut nodes: Vec<PutNode> = rows.into_iter().map(|row| row.node).filter(is_there).collect();
    nodes.sort_by_key(|node| (!membership.has(node.member.replica), core::cmp::Reverse(node.member.replica)));
    nodes.truncate(NODES_MAX);
    Ok(Directory(nodes))
}

impl Node {
    /// The nodes that another one knows of, as far as one can be asked: for a node that is no member.
    #[boxed]
    pub async fn ask_for_nodes(&self) -> Vec<PutNode> {
        for link in self.group().links.nearest_first() {
            // Older builds do not know the question, and who is no member has nothing to tell.
            let told = Request::nodes().send(link.as_ref(), REQUEST_TIMEOUT).await.ok();
            if let Some(Directory(nodes)) = told.filter(|told| !told.0.is_empty()) {
                return nodes;
            }
        }
        Vec::new()
    }
}
