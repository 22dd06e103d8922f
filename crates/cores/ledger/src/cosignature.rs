//! C2SP `tlog-cosignature`: how a node or witness cosigns a checkpoint. The crate `verify` reads it.

pub use ::verify::cosignature::{TIME_MAX, message, tree_message};
use types::sign::{MlDsaSigner, Signer};

use crate::note::{KeyKind, NoteSignature, key_id};

/// Bytes of a `timestamped_signature`.
pub const TIMESTAMPED_LEN: usize = 72;

/// Cosigns the text of a checkpoint: says that at `time` (unix seconds, at most [`TIME_MAX`]) it was the largest
/// consistent head that the signer had seen of this log. The caller has made sure of that, durably, before.
#[must_use]
pub fn sign(text: &str, name: &str, signer: &dyn Signer, time: u64) -> NoteSignature {
    let signature = timestamped(text, signer, time).to_vec();
    NoteSignature { name: name.to_owned(), key_id: key_id(name, KeyKind::Cosignature, &signer.public_key()), signature }
}

/// The same with an ML-DSA-44 key. `None`: the text is no checkpoint, or its origin or the name is too long to be signed.
#[must_use]
pub fn sign_ml_dsa(text: &str, name: &str, signer: &dyn MlDsaSigner, time: u64) -> Option<NoteSignature> {
    let time = time.min(TIME_MAX);
    let signature = signer.sign(&tree_message(text, name, time)?);
    Some(NoteSignature {
        name: name.to_owned(),
        key_id: key_id(name, KeyKind::MlDsa44, signer.public_key()),
        signature: [&time.to_be_bytes(), &signature[..]].concat(),
    })
}

/// What stands in the line of such a cosignature: a `timestamped_signature`, the time and the Ed25519 signature.
#[must_use]
pub fn timestamped(text: &str, signer: &dyn Signer, time: u64) -> [u8; TIMESTAMPED_LEN] {
    let time = time.min(TIME_MAX);
    let mut signature = [0; TIMESTAMPED_LEN];
    signature[..8].copy_from_slice(&time.to_be_bytes());
    signature[8..].copy_from_slice(&signer.sign(message(text, time).as_bytes()));
    signature
}
