//! SHA-256 for the ledger and the journal. On processors without SHA instructions, `sha2` runs portable code and AWS-LC
//! runs vector code.

use aws_lc_rs::digest::{Context, SHA256, digest};
use ledger::tree::Hash;
use types::journal::BODY_DOMAIN;

pub(super) fn sha256(message: &[u8]) -> Hash {
    digest(&SHA256, message).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Gives what [`types::journal::body_hash`] gives.
pub fn body_hash(salt: &[u8; 32], body: &[u8]) -> [u8; 32] {
    // A context takes allocations, which cost more than a copy of a short body.
    const COPIED_LEN_MAX: usize = 2048;
    const PREFIX_LEN: usize = BODY_DOMAIN.len() + 32;
    if body.len() <= COPIED_LEN_MAX {
        let mut buffer = [0; PREFIX_LEN + COPIED_LEN_MAX];
        let message = &mut buffer[..PREFIX_LEN + body.len()];
        message[..BODY_DOMAIN.len()].copy_from_slice(BODY_DOMAIN);
        message[BODY_DOMAIN.len()..PREFIX_LEN].copy_from_slice(salt);
        message[PREFIX_LEN..].copy_from_slice(body);
        return sha256(message);
    }
    let mut context = Context::new(&SHA256);
    [BODY_DOMAIN, salt, body].into_iter().for_each(|part| context.update(part));
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_implementations_give_a_body_the_same_hash() {
        for len in [0, 1, 1200, 2048, 2049, 10_000] {
            let body: Vec<u8> = (0..=250).cycle().take(len).collect();
            assert_eq!(body_hash(&[1; 32], &body), types::journal::body_hash(&[1; 32], &body), "{len} bytes");
        }
    }
}
