//! The joining node's side of a join: presents a token, and stores the identity and keys that it receives.

use std::net::SocketAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use mesh::links::Clock;
use mesh::links::identity::{self, Authority, Identity, JoinKey, Role, Token};
use node::MemberRole;
use node::keys::{open_node_key, write_cluster_key};
use node::kms::seal::Mode;
use types::GroupId;
use types::sign::Signer as _;

use super::handshake::{Introduction, OWN_SEAL, Welcome};
use super::record::Record;
use super::{ClusterError, name_in};
use crate::config::ServerConfig;

/// Well below the time after which a silent job counts as stalled.
const REPORT_WAIT_EVERY: Duration = Duration::from_secs(30);
const WAITS_FOR_MEMBER: &str =
    "a member is adding this node, and then gives the large objects the copies that they need";

/// Joins the token's cluster with the node that `config` describes, unless the node has joined it before. The default
/// `name` is derived from the region. The node becomes a member once it runs and a member adds it.
#[boxed]
pub async fn join(config: &ServerConfig, name: Option<&str>, token: &Token) -> Result<(), ClusterError> {
    let (data, keys, region) = (&config.node.data, &config.node.keys, &config.node.region);
    if Record::read(keys)?.is_some() {
        let identity = Identity::open(keys)?;
        let (own, group) = (identity.cluster(), GroupId::of(identity.replica()));
        if own != token.cluster() {
            return Err(ClusterError::OtherCluster { keys: keys.clone(), own, token: token.cluster() });
        }
        // A restored node may still be given the token of another group that it was restored with.
        if group != token.group() {
            tracing::warn!(%group, "the join token is for group {}, and is ignored: a node cannot change its group", token.group());
        }
        return Ok(());
    }
    if token.group() != GroupId::ROOT && config.node.engine != node::Engine::Dace {
        return Err(ClusterError::GroupEngine);
    }
    if data.join("cluster").exists() {
        return Err(ClusterError::DataNotEmpty(data.clone()));
    }
    // The token admits the same key again, so a join with a stored key can be repeated after an interruption.
    let join_key = JoinKey::read(keys)?;
    if let Some(wanted) = token.node().filter(|wanted| join_key.as_ref().map(JoinKey::fingerprint) != Some(*wanted)) {
        return Err(ClusterError::OtherNode { keys: keys.clone(), wanted });
    }
    let key = open_node_key(keys, true)?.public_key();
    let mesh = config.mesh.advertise.clone().or_else(|| config.mesh.listen.and_then(reachable));
    // After a failed disk, the token names this node's own address, where nothing responds yet.
    let token = &mesh.as_deref().map_or_else(|| token.clone(), |own| token.without_address(own));
    let inherits_seal = config.node.seal.mode == Mode::Keep && !keys.join(files::sealed::SEAL_FILE).exists();
    let seal = if inherits_seal { config.node.kms.as_ref().map(|service| service.kind()) } else { Some(OWN_SEAL) };
    // Wrong settings of the key service show only after the admission. The token then admits the same key again.
    let join_key = if inherits_seal && seal.is_some() { Some(JoinKey::read_or_create(keys)?) } else { join_key };
    let introduction = Introduction {
        key,
        region: region.clone(),
        mesh,
        cluster_version: catalog::LOGIC_VERSION,
        restores: None,
        wants_part: false,
        seal: seal.map(str::to_owned),
    };
    let introduction = Bytes::from(introduction.to_text());
    let name = name.map_or_else(|| name_in(region), str::to_owned);
    let joined = identity::join_with_key(token, join_key, &name, introduction, &Clock::system()).await?;
    let welcome = Welcome::parse(&joined.welcome).map_err(ClusterError::Welcome)?;
    let mut identity = joined.identity;
    // First, so that the cluster's keys never reach this disk as plain text.
    if let Some(policy) = welcome.seal.clone().filter(|_| inherits_seal) {
        let mut sealing = Box::new(config.clone());
        sealing.node.seal.mode = Mode::On(policy);
        crate::seal::prepare(&sealing).await?;
    }
    write_cluster_key(keys, &welcome.cluster_key)?;
    welcome.rotated_keys.write(keys)?;
    identity.save(keys)?;
    Authority::adopt(keys, &welcome.authority_key, &identity)?;
    crate::root_key::expect_credentials(keys)?;
    let requests_membership = token.role() == Role::Member || welcome.replaces_member;
    // Written last: what is there is complete.
    Record { requests_membership, origin: welcome.origin, ..Record::new(Some(region.clone()), welcome.nodes) }
        .write(keys)?;
    JoinKey::remove(keys)?;
    tracing::info!(cluster = %identity.cluster(), replica = %identity.replica(), group = %token.group(), name, at = %joined.address, "joined");
    Ok(())
}

/// Asks the members to add this node, until they have added or forgotten it, or the member whose name it has turns out to
/// be running.
pub(crate) async fn request_membership(node: node::Node, role: MemberRole) {
    let mut logged = String::new();
    while !node.membership().has(node.replica()) {
        // The response may take hours. The member that does the work notices if the state transfer stalls.
        match reporting(node.request_membership(role), REPORT_WAIT_EVERY, || node.job_waits(&WAITS_FOR_MEMBER)).await {
            // A later request would evict that member during its next restart.
            Err(node::OperateError::NamesakeRunning(reason)) => {
                tracing::warn!(%reason, "this node no longer asks to become a member; stop it, or run `entangle cluster replace`");
                return;
            }
            Err(node::OperateError::Forgotten) => return,
            Err(error) if error.to_string() != logged => {
                logged = error.to_string();
                tracing::info!(reason = %logged, "this node is not a member yet; asking again");
            }
            _ => {}
        }
        node.job_waits(&logged);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    if role == MemberRole::Arbiter && !node.membership().is_arbiter(node.replica()) {
        tracing::warn!("this node is a full member despite --role arbiter; `entangle cluster role` changes that");
    }
}

/// Calls `report` at intervals until the work has ended.
async fn reporting<T>(work: impl Future<Output = T>, every: Duration, report: impl Fn()) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(every, &mut work).await {
            Ok(output) => return output,
            Err(_) => report(),
        }
    }
}

/// An address at which others may reach what listens there.
pub(super) fn reachable(listen: SocketAddr) -> Option<String> {
    (!listen.ip().is_unspecified() && listen.port() != 0).then(|| listen.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_long_request_is_reported_and_not_restarted() {
        let reports = Semaphore::new(0);
        let work = async { reports.acquire_many(3).await.is_ok() };
        assert!(reporting(work, Duration::from_millis(1), || reports.add_permits(1)).await);
    }
}
