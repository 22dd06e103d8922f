//! Passes the secret of a rotation from one member to another.
//!
//! The link alone is not enough: a removed node has the old CA key, and can make itself a certificate in the name of a member. So the
//! recipient signs a one-time X25519 key with its own signing key, which no other node ever had, and the secret is encrypted to that.

use std::time::Duration;

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use aws_lc_rs::signature::{self, ED25519};
use types::sign::Signer;
use types::state::ReadError;
use types::{GroupId, ReplicaId};
use zeroize::Zeroizing;

use super::REQUEST_TIMEOUT;
use crate::group::handle::Group;
use crate::host::keys::RotatedKeys;
use crate::host::keys::rotation::{Seed, commitment};
use crate::net::groups::Call;
use crate::net::requests::{Request, SecretRequest};
use crate::net::responses::WrappedSecret;

/// How often the members are asked. The proposer stores the secret at about the time at which the others learn of it.
const ROUNDS: usize = 4;
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// Asks the members, and outside the root also the root, for the secret that has this commitment.
pub(super) async fn fetch(group: &Group, wanted: [u8; 32]) -> Option<Seed> {
    let (private, request) = request(group.host.keys.node.as_ref(), wanted)?;
    let (call, request) = (Call::RotationSecret(request.clone()), Request::rotation_secret(request));
    let unwrap = |wrapped: WrappedSecret| {
        mask(&private, &wrapped.public, &wrapped.masked).filter(|secret| commitment(secret) == wanted)
    };
    for _ in 0..ROUNDS {
        let members = group.members.current();
        for link in members.members.iter().filter_map(|member| group.links.link_to(*member)).collect::<Vec<_>>() {
            let response = request.send(link.as_ref(), REQUEST_TIMEOUT).await;
            if let Some(secret) = response.ok().flatten().and_then(unwrap) {
                return Some(secret);
            }
        }
        if !group.cluster.is_root()
            && let Some(secret) = group.cluster.call(GroupId::ROOT, &call, REQUEST_TIMEOUT).await.ok().and_then(unwrap)
        {
            return Some(secret);
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    None
}

/// The secret for a peer, if the peer is a member, has signed the request, and the secret is stored here.
pub(crate) fn serve(
    group: &Group,
    peer: ReplicaId,
    request: &SecretRequest,
) -> Result<Option<WrappedSecret>, ReadError> {
    if !group.members.current().has(peer) {
        return Ok(None);
    }
    let nodes = group.members.nodes()?;
    let mut known = nodes.iter().map(|row| &row.node.member).chain(&group.identity.genesis.members);
    let Some(member) = known.find(|member| member.replica == peer) else { return Ok(None) };
    wrap_stored(group, &member.key, request)
}

/// The secret for the holder of `signing_key`, if that key has signed the request and the secret is stored here.
pub(super) fn wrap_stored(
    group: &Group,
    signing_key: &[u8; 32],
    request: &SecretRequest,
) -> Result<Option<WrappedSecret>, ReadError> {
    let keys = RotatedKeys::read(&group.host.config.keys).map_err(|error| ReadError(error.to_string()))?;
    Ok(keys.secret(&request.commitment).and_then(|secret| wrap(&secret, signing_key, request)))
}

fn request(signer: &dyn Signer, commitment: [u8; 32]) -> Option<(PrivateKey, SecretRequest)> {
    let (private, public) = one_time_key()?;
    Some((private, SecretRequest { commitment, public, signature: signer.sign(&signed_text(&commitment, &public)) }))
}

fn wrap(secret: &[u8; 32], signing_key: &[u8; 32], request: &SecretRequest) -> Option<WrappedSecret> {
    let text = signed_text(&request.commitment, &request.public);
    signature::UnparsedPublicKey::new(&ED25519, signing_key).verify(&text, &request.signature).ok()?;
    let (private, public) = one_time_key()?;
    Some(WrappedSecret { public, masked: *mask(&private, &request.public, secret)? })
}

fn signed_text(commitment: &[u8; 32], public: &[u8; 32]) -> Vec<u8> {
    [&b"entangle/rotation-request/v1\n"[..], commitment, public].concat()
}

fn one_time_key() -> Option<(PrivateKey, [u8; 32])> {
    let private = PrivateKey::generate(&X25519).ok()?;
    let public = private.compute_public_key().ok()?.as_ref().try_into().ok()?;
    Some((private, public))
}

/// Encrypts or decrypts with a pad derived from the shared secret of two keys.
fn mask(own: &PrivateKey, theirs: &[u8; 32], bytes: &[u8; 32]) -> Option<Seed> {
    let derive = |shared: &[u8]| Ok(Zeroizing::new(blake3::derive_key("entangle/rotation/v1 handover", shared)));
    let mut pad = agreement::agree(own, UnparsedPublicKey::new(&X25519, theirs), (), derive).ok()?;
    pad.iter_mut().zip(bytes).for_each(|(pad, byte)| *pad ^= byte);
    Some(pad)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::host::keys::open_node_key;

    #[test]
    fn only_the_holder_of_the_signing_key_gets_the_secret() {
        let folder = tempfile::tempdir().unwrap();
        let [member, removed] =
            ["member", "removed"].map(|name| open_node_key(&folder.path().join(name), true).unwrap());
        let secret = [9; 32];
        let (private, genuine) = request(&member, commitment(&secret)).unwrap();
        let wrapped = wrap(&secret, &member.public_key(), &genuine).unwrap();
        assert_ne!(wrapped.masked, secret);
        assert_eq!(*mask(&private, &wrapped.public, &wrapped.masked).unwrap(), secret);
        let (_, impersonated) = request(&removed, commitment(&secret)).unwrap();
        assert!(wrap(&secret, &member.public_key(), &impersonated).is_none());
        let redirected = SecretRequest { public: impersonated.public, ..genuine };
        assert!(wrap(&secret, &member.public_key(), &redirected).is_none());
    }
}
