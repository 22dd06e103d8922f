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
    // A context takes allocations, which cost more than it saves on a few blocks.
    const LEN_MIN: usize = 2048;
    if body.len() < LEN_MIN {
        return types::journal::body_hash(salt, body);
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
        let body = vec![7; 10_000];
        assert_eq!(body_hash(&[1; 32], &body), types::journal::body_hash(&[1; 32], &body));
    }
}
