//! Applies the CA keys of a key rotation to the keys directory and the mesh endpoint.

use std::path::{Path, PathBuf};
use std::sync::Weak;

use mesh::links::identity::{self, Identity, Trust};
use mesh::links::{Clock, Endpoint};
use node::keys::{AuthorityHook, AuthorityKeys, RotatedKeys};

use super::ClusterError;

/// Opens the node's identity, after completing a stage of a rotation that a crash has interrupted.
pub(super) fn open_identity(keys: &Path) -> Result<Identity, ClusterError> {
    let rotated = RotatedKeys::read(keys)?;
    if rotated.is_empty() {
        return Ok(Identity::open(keys)?);
    }
    Ok(identity::rotate(keys, trust(&rotated.authority()), &Clock::system())?)
}

/// Applies each stage to a running endpoint. The endpoint refers to the node, so a strong reference would keep both alive.
pub(super) fn hook(endpoint: Weak<Endpoint>, keys: PathBuf) -> AuthorityHook {
    Box::new(move |authority| {
        let endpoint = endpoint.upgrade().ok_or("the mesh endpoint is closed")?;
        Ok(endpoint.rotate_authority(&keys, trust(authority))?)
    })
}

fn trust(keys: &AuthorityKeys) -> Trust<'_> {
    Trust { current: keys.current.as_ref(), next: keys.next.as_ref(), accepts_previous: keys.accepts_previous }
}
