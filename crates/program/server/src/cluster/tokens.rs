//! Tokens with which nodes join and gateways connect.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::cluster::TokenRole;
use frontend::TokenIssuer;
use mesh::links::Clock;
use mesh::links::identity::{Authority, Grant, Identity, Role, Token};
use types::{GroupId, ReplicaId};

use super::ClusterError;
use super::record::{KnownNode, Record};

/// Addresses in a token: more make it long to copy.
const ADDRESSES_MAX: usize = 3;
const DAY_S: u64 = 24 * 60 * 60;
const JOIN_TOKEN_DAYS: u32 = 7;

/// Creates a join token that is valid for `valid_s` seconds. It names `address`, or else this node and up to two others.
pub fn issue_token(keys: &Path, address: Option<&str>, valid_s: u64) -> Result<Token, ClusterError> {
    issue(keys, None, Role::Node, address, valid_s)
}

/// Creates a token for any role, and for this node's group. By default a join token lasts seven days, and a gateway token until it is revoked.
pub fn issue_token_for(
    keys: &Path,
    role: Role,
    address: Option<&str>,
    days: Option<u32>,
) -> Result<Token, ClusterError> {
    issue_group_token(keys, None, role, address, days)
}

/// The same for any group. The token names addresses of this node's group, whose nodes send its holder on.
pub fn issue_group_token(
    keys: &Path,
    group: Option<GroupId>,
    role: Role,
    address: Option<&str>,
    days: Option<u32>,
) -> Result<Token, ClusterError> {
    let days = days.or((role != Role::Gateway).then_some(JOIN_TOKEN_DAYS));
    issue(keys, group, role, address, days.map_or(u64::MAX, |days| u64::from(days) * DAY_S))
}

/// The JSON form of a token, for the command and the route that issue it.
#[must_use]
pub fn token_document(token: &Token) -> api::cluster::Token {
    api::cluster::Token {
        token: api::Secret(token.to_string()),
        id: format!("{:016x}", token.id()),
        cluster: token.cluster().to_string(),
        addresses: token.addresses().to_vec(),
        expires_s: Some(token.expires_s()).filter(|expires_s| *expires_s != u64::MAX),
        group: (token.role() != Role::Gateway).then_some(token.group().0),
    }
}

/// Serves the route that issues tokens.
pub(crate) fn issuer(keys: PathBuf) -> TokenIssuer {
    TokenIssuer(Arc::new(move |request| {
        let role = match request.role {
            TokenRole::Node => Role::Node,
            TokenRole::Member => Role::Member,
            TokenRole::Gateway => Role::Gateway,
        };
        let days = request.days.map(|days| u32::from(days.get()));
        Ok(token_document(&issue_group_token(
            &keys,
            request.group.map(GroupId),
            role,
            request.address.as_deref(),
            days,
        )?))
    }))
}

fn issue(
    keys: &Path,
    group: Option<GroupId>,
    role: Role,
    address: Option<&str>,
    valid_s: u64,
) -> Result<Token, ClusterError> {
    let record = Record::read(keys)?.ok_or_else(|| ClusterError::NotInCluster(keys.to_owned()))?;
    let authority = Authority::open(keys).map_err(ClusterError::NoAuthority)?;
    let own = Identity::open(keys)?.replica();
    let addresses = match address {
        Some(address) => vec![address.to_owned()],
        None => addresses(&record, own),
    };
    if addresses.is_empty() {
        return Err(ClusterError::NoAddress);
    }
    let group = group.unwrap_or_else(|| GroupId::of(own));
    Ok(authority.issue_group_token(group, role, &Grant { addresses, valid_s }, &Clock::system())?)
}

/// Where a newcomer may come to: this node first, and then the newest, which are the least likely to have been replaced.
fn addresses(record: &Record, own: ReplicaId) -> Vec<String> {
    let mut nodes: Vec<&KnownNode> = record.nodes.iter().collect();
    nodes.sort_by_key(|node| (node.replica != own, Reverse(node.replica)));
    nodes.into_iter().filter_map(|node| node.mesh.clone()).take(ADDRESSES_MAX).collect()
}
