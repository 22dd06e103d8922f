//! C2SP `signed-note`: what the crate `verify` reads, and the plain signature of a log.

pub use ::verify::note::{
    KEY_NAME_LEN_MAX, KeyError, KeyKind, ML_DSA_KEY_LEN, NOTE_LEN_MAX, NOTE_SIGNATURES_MAX, Note, NoteError,
    NoteSignature, SignatureError, VerifierKey, is_key_name, key_id,
};
use types::sign::Signer;

/// A plain Ed25519 signature line (`0x01`) over a note's text.
#[must_use]
pub fn sign(text: &str, name: &str, signer: &dyn Signer) -> NoteSignature {
    NoteSignature {
        name: name.to_owned(),
        key_id: key_id(name, KeyKind::Ed25519, &signer.public_key()),
        signature: signer.sign(text.as_bytes()).to_vec(),
    }
}
