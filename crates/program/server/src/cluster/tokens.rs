//! Tokens with which nodes join and gateways connect.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::cluster::TokenRole;
use api::tokens::{IssuedToken, NewToken};
use frontend::TokenIssuer;
use mesh::links::Clock;
use mesh::links::identity::{Authority, Grant, Identity, IdentityError, Restriction, Role, Token};
use types::{GroupId, ReplicaId};

use super::ClusterError;
use super::record::{KnownNode, Record};

/// Addresses in a token: more make it long to copy.
const ADDRESSES_MAX: usize = 3;
const DAY_S: u64 = 24 * 60 * 60;
const JOIN_TOKEN_DAYS: u64 = 7;

/// Creates a join token that is valid for `valid_s` seconds. It names `address`, or else this node and up to two others.
pub fn issue_token(keys: &Path, address: Option<&str>, valid_s: u64) -> Result<Token, ClusterError> {
    issue(keys, None, (Role::Node, None), address, valid_s)
}

/// Creates the token that a command or a route asks for. By default a join token lasts seven days, and a gateway token
/// until it is revoked. It names addresses of this node's group, whose nodes send its holder on to another group.
pub fn issue_token_for(keys: &Path, new: &NewToken) -> Result<Token, ClusterError> {
    let refuse = |reason: &str| Err(IdentityError::Unusable(reason.to_owned()).into());
    let role = match new.request.role {
        TokenRole::Node => Role::Node,
        TokenRole::Member => Role::Member,
        TokenRole::Gateway => Role::Gateway,
    };
    let valid_s = match (new.request.days, new.valid_s) {
        (Some(_), Some(_)) => return refuse("give either days or valid_s"),
        (Some(days), None) => u64::from(days.get()) * DAY_S,
        (None, Some(valid_s)) => u64::from(valid_s.get()),
        (None, None) if role == Role::Gateway => u64::MAX,
        (None, None) => JOIN_TOKEN_DAYS * DAY_S,
    };
    let restriction = match &new.fingerprint {
        Some(_) if new.data_only => return refuse("give either data_only or fingerprint"),
        Some(fingerprint) => Some(Restriction::Node(fingerprint.parse()?)),
        None => new.data_only.then_some(Restriction::DataOnly),
    };
    issue(keys, new.request.group.map(GroupId), (role, restriction), new.request.address.as_deref(), valid_s)
}

/// The JSON form of a token, for the command and the route that issue it.
#[must_use]
pub fn token_document(token: &Token) -> IssuedToken {
    let mut document = IssuedToken::from(api::cluster::Token {
        token: api::Secret(token.to_string()),
        id: format!("{:016x}", token.id()),
        cluster: token.cluster().to_string(),
        addresses: token.addresses().to_vec(),
        expires_s: Some(token.expires_s()).filter(|expires_s| *expires_s != u64::MAX),
        group: (token.role() != Role::Gateway).then_some(token.group().0),
    });
    (document.data_only, document.fingerprint) = (token.is_data_only(), token.node().map(|node| node.to_string()));
    document
}

/// Serves the route that issues tokens.
pub(crate) fn issuer(keys: PathBuf) -> TokenIssuer {
    TokenIssuer(Arc::new(move |request| Ok(token_document(&issue_token_for(&keys, request)?))))
}

fn issue(
    keys: &Path,
    group: Option<GroupId>,
    (role, restriction): (Role, Option<Restriction>),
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
    Ok(authority.issue_group_token(group, role, restriction, &Grant { addresses, valid_s }, &Clock::system())?)
}

/// Where a newcomer may come to: this node first, and then the newest, which are the least likely to have been replaced.
fn addresses(record: &Record, own: ReplicaId) -> Vec<String> {
    let mut nodes: Vec<&KnownNode> = record.nodes.iter().collect();
    nodes.sort_by_key(|node| (node.replica != own, Reverse(node.replica)));
    nodes.into_iter().filter_map(|node| node.mesh.clone()).take(ADDRESSES_MAX).collect()
}
