//! Replaces the CA and the mesh key of a keys directory. Every node has the new CA key, so each issues its own new certificate.

use std::io::ErrorKind;
use std::path::Path;

use zeroize::Zeroizing;

use super::keypair::Key;
use super::{Authority, Identity, IdentityError, certificate, files};
use crate::links::clock::Clock;

/// The certificate of the CA before the current one, while a rotation is in progress.
const PREVIOUS_FILE: &str = "authority-previous.crt";

/// Which CA keys a node uses and accepts, at one stage of a rotation.
#[derive(Clone, Copy)]
pub struct Trust<'a> {
    /// The key that certifies this node and its join tokens; `None` keeps the CA of the directory.
    pub current: Option<&'a Zeroizing<[u8; 32]>>,
    /// A key that peers may use already.
    pub next: Option<&'a Zeroizing<[u8; 32]>>,
    /// Whether peers may still use the CA before `current`.
    pub accepts_previous: bool,
}

/// Makes the files of a keys directory match `trust`, and returns the identity. Repeating it completes an interrupted call.
///
/// # Errors
/// When the directory has no identity, or cannot be written.
pub fn rotate(folder: &Path, trust: Trust<'_>, clock: &Clock) -> Result<Identity, IdentityError> {
    let (mut identity, previous, now_s) = (Identity::open(folder)?, folder.join(PREVIOUS_FILE), clock.now_s());
    if let Some(seed) = trust.current {
        let key = Key::from_seed(seed.clone());
        if certificate::key_of(identity.authority()) != Some(key.public()) {
            files::write(&previous, &files::pem(&[identity.authority()]))?;
            let root = certificate::sign_authority(&key, identity.cluster(), now_s)?;
            let authority = Authority::new(identity.cluster(), key, root);
            // Certificates are public, so a new one for the old key would also admit whoever has a copy of that key.
            let own = authority.issue_identity(identity.replica(), identity.name(), clock)?;
            identity = own.begin_replacement(folder)?;
        }
        identity.finish_replacement(folder)?;
        if !Authority::open(folder).is_ok_and(|stored| stored.seed() == *seed) {
            Authority::adopt(folder, seed, &identity)?;
        }
    }
    if trust.accepts_previous {
        return Ok(identity.also_accepting(files::read_pem::<1>(&previous)?.map(|[root]| root)));
    }
    match std::fs::remove_file(&previous) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(files::io(&previous, error)),
        _ => {}
    }
    let next =
        trust.next.map(|seed| certificate::sign_authority(&Key::from_seed(seed.clone()), identity.cluster(), now_s));
    Ok(identity.also_accepting(next.transpose()?))
}
