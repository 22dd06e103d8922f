//! Asks the cluster and each of its members for the facts.

use std::time::Duration;

use api::backups::Backups;
use api::cluster::MemberRoles;
use api::health::RegionLosses;
use api::host::NodeHost;
use api::status::{GroupSpaces, Status};
use client::{Options, Parsed};
use futures::StreamExt as _;
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use types::GroupId;

use super::facts::{Facts, Group, Listing, Member, MemberStatus, Record};
use crate::commands::kit::KitState;
use crate::exit::Failure;
use crate::remote::{GroupName, Remote, is_unknown_route};
use crate::settings::cluster_file::ClusterFile;
use crate::when;

/// A member that takes longer is reported as not checked.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// Groups that are asked at the same time, each with all its members.
const GROUPS_AT_ONCE: usize = 8;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails only if the endpoint gives no status or no list of groups. Later failures become part of the facts.
pub(super) async fn facts(
    remote: &Remote,
    file: Option<ClusterFile>,
    kit_on_host: Option<String>,
) -> anyhow::Result<Facts> {
    let names = remote.groups().await?;
    // Any node reports the health of all groups, so this must not depend on the group in `--group`.
    let any = remote.without_group(TIMEOUT)?;
    let response = any.request(|api| api.status()).await?;
    let status = Box::new(Status::clone(&response));
    let response = Parsed::<RegionLosses>::from_json(response.into_json())?;
    let regions = response.region_losses.clone();
    let spaces = Parsed::<GroupSpaces>::from_json(response.into_json())?.into_inner().group_space;

    let has_groups = status.groups.is_some() || names.len() > 1;
    let groups = futures::stream::iter(names).map(|name| Box::pin(group(remote, name, has_groups)));
    let root = remote.for_group(GroupId::ROOT.0)?;
    let (groups, backups, backup_key, endpoint_expires_s) = futures::join!(
        groups.buffered(GROUPS_AT_ONCE).collect::<Vec<_>>(),
        Box::pin(backups(&root)),
        Box::pin(root.request(|api| api.backup_key())),
        Box::pin(certificate_expiry(&remote.connection().options)),
    );
    Ok(Facts {
        now_ms: when::now_ms(),
        endpoint: remote.client.endpoint().clone(),
        endpoint_expires_s,
        health: status.health.and_then(|health| health.cluster),
        regions,
        spaces,
        groups,
        backup_key: backup_key.map(Parsed::into_inner).map_err(|failure| failure.sentence),
        kit: backups.as_ref().ok().map(|backups| KitState::of(backups, file.as_ref())),
        kit_on_host,
        file,
        backups,
    })
}

/// A release without the route has no schedule, and no record of a drill.
async fn backups(root: &Remote) -> Result<Box<Backups>, String> {
    match root.client.api().backup_schedule().await {
        Ok(backups) => Ok(Box::new(backups.into_inner())),
        Err(error) if is_unknown_route(&error) => Ok(Box::default()),
        Err(error) => Err(root.failure(&error).sentence),
    }
}

async fn group(remote: &Remote, GroupName { id, name }: GroupName, has_groups: bool) -> Group {
    let listing = list(remote, id).await.map_err(|failure| failure.sentence);
    Group { id, name: has_groups.then_some(name), listing }
}

async fn list(remote: &Remote, group: u32) -> Result<Listing, Failure> {
    let roles = remote.for_group(group)?.request(|api| api.member_roles()).await?.into_inner();
    let listed = &roles.listed;
    if listed.members.is_empty() {
        return Err(Failure::failed("the node that responded knows no member yet"));
    }
    let members = join_all(listed.members.iter().map(|replica| Box::pin(member(remote, &roles, *replica)))).await;
    let candidates = listed.nodes.iter().filter(|node| !node.member && node.departed != Some(true));
    let candidates = candidates.map(|node| (node.replica, node.name.clone())).collect();
    Ok(Listing { faults: listed.faults, maintenance: listed.maintenance, members, candidates })
}

async fn member(remote: &Remote, roles: &MemberRoles, replica: u32) -> Member {
    let node = roles.listed.nodes.iter().find(|node| node.replica == replica);
    Member {
        replica,
        name: node.map_or_else(|| format!("r{replica}"), |node| node.name.clone()),
        record: node.map(|node| Record { region: node.region.clone(), address: node.mesh.clone() }),
        is_arbiter: roles.arbiters.contains(&replica),
        status: member_status(&remote.at_replica(replica), replica).await.map_err(|failure| failure.sentence),
    }
}

async fn member_status(remote: &Remote, replica: u32) -> Result<MemberStatus, Failure> {
    let began_ms = when::now_ms();
    let response = remote.request(|api| api.status()).await?;
    let asked_ms = (began_ms, when::now_ms());
    // An older release ignores the name of the member, and its own status must not pass for that member's.
    if response.replica != replica {
        return Err(Failure::failed("another node has served the request; give this member's address in --endpoint"));
    }
    let status = Box::new(Status::clone(&response));
    let host = Parsed::<NodeHost>::from_json(response.into_json()).map_err(|error| remote.failure(&error))?;
    let seal = match remote.request(|api| api.key_seal(false)).await {
        Ok(seal) if seal.replica == replica => Ok(seal.into_inner()),
        Ok(_) => Err("another node has served the request".to_owned()),
        Err(failure) => Err(failure.sentence),
    };
    Ok(MemberStatus {
        asked_ms,
        host: host.into_inner().host,
        may_hold_leases: status.autopilot.as_ref().map(|autopilot| autopilot.may_hold_leases),
        is_below_reserve: status.space.disk_free < status.space.disk_reserve,
        is_quarantined: status.quarantined == Some(true),
        witnesses: status.witnesses,
        clock: status.clock,
        mesh: status.mesh,
        seal,
    })
}

/// Only a handshake shows the certificate of a load balancer. `None` without HTTPS.
async fn certificate_expiry(options: &Options) -> Option<Result<u64, String>> {
    let endpoint = &options.endpoint;
    if !endpoint.is_https() {
        return None;
    }
    let handshake = async {
        let connector = TlsConnector::from(client::client_config(options.ca.as_deref())?);
        let stream = TcpStream::connect((endpoint.host(), endpoint.port())).await?;
        let stream = connector.connect(ServerName::try_from(endpoint.host().to_owned())?, stream).await?;
        let own = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let validity = own.and_then(|certificate| mesh::links::identity::validity(certificate));
        validity.map(|(_, expires_s)| expires_s).ok_or_else(|| anyhow::anyhow!("its dates cannot be read"))
    };
    Some(match tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await {
        Ok(expires_s) => expires_s.map_err(|error| error.to_string()),
        Err(_) => Err("the TLS handshake has timed out".to_owned()),
    })
}
