//! The cluster key, and the keys of bodies and pieces that it seals. `node` owns the key files.

mod body;
pub mod pieces;
mod seal;

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};

pub use body::{BodyKey, BodyKeyError, DataKey};
pub use seal::{ClusterKey, RotatedKey, Secret, UnsealError};

/// 32 fresh random bytes from the operating system.
///
/// # Panics
/// When the operating system has no randomness to give: nothing safe can be done then.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system gives random bytes");
    bytes
}
