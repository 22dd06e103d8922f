//! The key schedule: HKDF-SHA256 (RFC 5869) over the concatenation of a TLS secret and a QKD key.

use aws_lc_rs::hkdf;
use types::ReplicaId;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use super::Policy;
use super::message::Confirmation;

const SALT: &[u8] = b"entangle/qkd/v1";

/// The public values that the keys of an epoch are bound to.
#[derive(Debug, Clone, Copy)]
pub(in crate::links) struct Context<'a> {
    pub(in crate::links) master: ReplicaId,
    pub(in crate::links) slave: ReplicaId,
    pub(in crate::links) epoch: u32,
    pub(in crate::links) policy: Policy,
    /// Whether the master's key server marked the key as simulated.
    pub(in crate::links) is_simulated: bool,
    pub(in crate::links) key_id: &'a str,
}

/// The keys and confirmations of one epoch.
#[derive(Zeroize, ZeroizeOnDrop)]
pub(in crate::links) struct Secrets {
    /// Encrypts what the master sends.
    pub(in crate::links) master_key: [u8; 32],
    pub(in crate::links) slave_key: [u8; 32],
    pub(in crate::links) master_confirmation: Confirmation,
    pub(in crate::links) slave_confirmation: Confirmation,
}

struct OutputLen;

impl hkdf::KeyType for OutputLen {
    fn len(&self) -> usize {
        128
    }
}

impl Secrets {
    /// The TLS secret has a fixed length and the key ID comes last, so neither concatenation is ambiguous.
    pub(in crate::links) fn derive(tls_secret: &[u8; 32], qkd_key: &[u8], context: &Context<'_>) -> Self {
        let input = Zeroizing::new([tls_secret, qkd_key].concat());
        let info: [&[u8]; 5] = [
            &context.master.0.to_be_bytes(),
            &context.slave.0.to_be_bytes(),
            &context.epoch.to_be_bytes(),
            &[context.policy as u8, context.is_simulated.into()],
            context.key_id.as_bytes(),
        ];
        let mut output = Zeroizing::new([[0; 32]; 4]);
        hkdf::Salt::new(hkdf::HKDF_SHA256, SALT)
            .extract(&input)
            .expand(&info, OutputLen)
            .and_then(|expanded| expanded.fill(output.as_flattened_mut()))
            .expect("HKDF-SHA256 can produce 128 bytes");
        let [master_key, slave_key, master_confirmation, slave_confirmation] = *output;
        Self { master_key, slave_key, master_confirmation, slave_confirmation }
    }
}
