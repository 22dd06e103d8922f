//! Finds out which member of a cluster file this host is.

use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::path::PathBuf;

use mesh::links::identity::CertifiedNode;

use super::cluster_file::{ClusterFile, Member};
use super::{Environment, Layer, Layers};
use crate::exit::Failure;

/// Goes by the setting `name`, else by the certificate in the keys directory, else by the addresses of this host. So a
/// member starts without DNS once it has joined.
pub(super) fn find<'a>(file: &'a ClusterFile, flags: &Layer, environment: &Environment) -> Result<&'a Member, Failure> {
    let path = file.path.display();
    // A certificate that cannot be read is reported by whatever needs it.
    let certified = |member: &Member| -> Option<(String, PathBuf)> {
        let layers = Layers { flags: flags.clone(), environment, file: file.layer(Some(member)), path: &file.path };
        let (_, keys) = layers.directories().ok()?;
        Some((CertifiedNode::read(&keys).ok()??.name, keys))
    };
    if let Some(name) = flags.get("name").map(String::as_str).or(environment.get("ENTANGLE_NAME")) {
        let member = file.member(name).ok_or_else(|| {
            Failure::usage(format!("{path} has no member {name:?}; its members are {}", names(&file.members)))
        })?;
        return match certified(member) {
            Some((other, keys)) if other != name => Err(Failure::usage(format!(
                "this host is {other}, not {name}: {} holds the keys of {other}; run this on the host of {name}",
                keys.display()
            ))),
            _ => Ok(member),
        };
    }
    let mut found = Vec::new();
    for member in &file.members {
        match certified(member) {
            Some((name, _)) if name == member.name => found.push(member),
            Some((name, keys)) if file.member(&name).is_none() => {
                return Err(Failure::usage(format!(
                    "{} holds the keys of the node {name}, which is not in {path}; list it under [members] with that name",
                    keys.display()
                )));
            }
            _ => {}
        }
    }
    if found.is_empty() {
        let is_here =
            |member: &&Member| member.address.to_socket_addrs().is_ok_and(|mut all| all.any(|at| is_local(at.ip())));
        found.extend(file.members.iter().filter(is_here));
    }
    match found[..] {
        [member] => Ok(member),
        [] => Err(Failure::usage(format!(
            "no member in {path} has an address of this host; correct its address, or, behind NAT, say which member this \
             host is with --name ({})",
            names(&file.members)
        ))),
        _ => Err(Failure::usage(format!(
            "this host can be several members of {path} ({}); choose one with --name or ENTANGLE_NAME",
            names(found)
        ))),
    }
}

/// Whether this host has an IP address.
pub(crate) fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    members.into_iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
}
